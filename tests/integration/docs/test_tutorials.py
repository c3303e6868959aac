"""The three tutorials build one service. `test_pages.py` runs each of them alone."""

from tests.integration.docs.pages import ROOT, read_blocks


def test_files_that_a_later_tutorial_repeats_are_unchanged() -> None:
    files: dict[str, str] = {}
    repeated = []
    for name in ("recover", "commands", "fastapi"):
        for block in read_blocks(ROOT / f"docs/start/{name}.md"):
            if block.language != "python":
                continue
            if block.title in files:
                repeated.append(block.title)
            assert files.setdefault(block.title, block.text) == block.text, str(block)

    assert set(repeated) == {"bank.py", "events.py", "commands.py", "shop.py"}
