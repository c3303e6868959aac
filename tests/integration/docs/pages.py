"""Run the code blocks of a Markdown page in order.

Block types:

- ` ```python ` runs in one namespace for the whole page, in an empty directory.
- ` ```python title="service.py" ` is written to that file, for later blocks to use.
- ` ```text title="output" ` right after a python block is its expected output.
- ` ```console ` holds `$ commands` that are each followed by their expected output.
- `...` in expected output matches any text.
- `<!-- no-run: reason -->` on the line above a python or console block skips it.

A line of a block has at most 80 columns.

To run one page in the current directory: `python pages.py PAGE`.
"""

import contextlib
import doctest
import io
import pathlib
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import msgspec

ROOT = pathlib.Path(__file__).resolve().parents[3]
PAGES = [
    ROOT / "README.md",
    ROOT / "CONTRIBUTING.md",
    ROOT / "CHANGELOG.md",
    ROOT / "benchmarks" / "README.md",
    ROOT / "tests" / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
]
EXAMPLES = {
    ROOT / "docs/guides/service.md": ROOT / "docs/examples/adverts",
    ROOT / "docs/guides/processes.md": ROOT / "docs/examples/payouts",
    ROOT / "docs/guides/sync.md": ROOT / "docs/examples/sync",
    ROOT / "docs/operate/shard.md": ROOT / "docs/examples/shards",
}
"""Maps each page whose blocks use the files of an example to that example."""
COMMAND_SECONDS_MAX = 240
COLUMNS_MAX = 80

_FENCE = re.compile(r"(?P<indent> *)(?P<ticks>```+)(?P<info>.*)")
_TITLE = re.compile(r'title="(?P<title>[^"]*)"')
_NO_RUN = re.compile(r"<!-- no-run: (?P<reason>\S.*) -->")


class Block(msgspec.Struct, frozen=True):
    """One fenced block; `line` is that of its opening fence and starts at 1."""

    page: str
    line: int
    language: str
    title: str
    no_run: str
    text: str

    def __str__(self) -> str:
        """Return the location as `path:line`."""
        return f"{self.page}:{self.line}"


def read_blocks(page: pathlib.Path) -> Iterator[Block]:
    """Yield the fenced blocks of `page` in order."""
    lines = page.read_text(encoding="utf-8").splitlines()
    name = str(page.relative_to(ROOT))
    line_index = 0
    while line_index < len(lines):
        opening = _FENCE.fullmatch(lines[line_index])
        if opening is None:
            line_index += 1
            continue
        start = line_index
        closing = opening["indent"] + opening["ticks"]
        line_index += 1
        while lines[line_index] != closing:
            line_index += 1  # An unclosed fence raises IndexError.
        title = _TITLE.search(opening["info"])
        reason = _NO_RUN.fullmatch(lines[start - 1].strip()) if start else None
        indent = len(opening["indent"])
        yield Block(
            page=name,
            line=start + 1,
            language=(opening["info"].split() or [""])[0],
            title=title["title"] if title else "",
            no_run=reason["reason"] if reason else "",
            text="".join(f"{line[indent:]}\n" for line in lines[start + 1 : line_index]),
        )
        line_index += 1


def read_commands(block: Block) -> Iterator[tuple[str, str]]:
    """Yield each command of a console block with its expected output."""
    command, expected = "", ""
    for line in block.text.splitlines():
        if line.startswith("$ "):
            if command:
                yield command, expected
            command, expected = line.removeprefix("$ "), ""
        elif command.endswith("\\"):
            command = f"{command}\n{line}"
        else:
            expected += f"{line}\n"
    if command:
        yield command, expected


def wide_lines(code: str) -> list[str]:
    """Return the lines that are too wide for a page of the site."""
    return [line for line in code.splitlines() if len(line) > COLUMNS_MAX]


def check_output(block: Block, expected: str, actual: str) -> None:
    """Exit with an error if the output differs from the expected text."""
    flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    if not doctest.OutputChecker().check_output(expected, actual, flags):
        sys.exit(f"{block}: expected\n{expected}\ngot:\n{actual}")


def write_files(page: pathlib.Path) -> None:
    """Write the files of `page` to the working directory, without running anything."""
    for block in read_blocks(page):
        if block.language == "python" and block.title:
            _write_file(block)


def write_earlier_files(page: pathlib.Path) -> None:
    """Write the files of the example that `page` continues, if any."""
    if page in EXAMPLES:
        shutil.copytree(EXAMPLES[page], ".", dirs_exist_ok=True)


def _write_file(block: Block) -> None:
    pathlib.Path(block.title).parent.mkdir(parents=True, exist_ok=True)
    pathlib.Path(block.title).write_text(block.text, encoding="utf-8")


def run_commands(block: Block) -> None:
    """Run the commands of a console block, which must all succeed."""
    for command, expected in read_commands(block):
        output = subprocess.check_output(["bash", "-c", command], stderr=subprocess.STDOUT, text=True)
        check_output(block, expected, output)


def edit(name: str, old: str, new: str) -> None:
    """Replace text in one of the files that a page has written."""
    source = pathlib.Path(name).read_text(encoding="utf-8")
    assert old in source
    pathlib.Path(name).write_text(source.replace(old, new), encoding="utf-8")


def run_page(page: pathlib.Path) -> None:
    """Run the blocks of `page` in the working directory."""
    sys.path.insert(0, "")  # Let blocks import files that earlier blocks wrote.
    namespace: dict[str, Any] = {"__name__": "__main__"}
    printed: str | None = None
    for block in read_blocks(page):
        if block.language == "text" and block.title == "output":
            if printed is None:
                sys.exit(f"{block}: no python block right above this output")
            check_output(block, block.text, printed)
        printed = None
        if block.no_run:
            continue
        if block.language == "python" and block.title:
            _write_file(block)
        elif block.language == "python":
            # Pad the source so that tracebacks show line numbers in the page.
            source = "\n" * block.line + block.text
            with contextlib.redirect_stdout(io.StringIO()) as stdout:
                exec(compile(source, block.page, "exec"), namespace)
            printed = stdout.getvalue()
        elif block.language == "console":
            for command, expected in read_commands(block):
                done = subprocess.run(
                    ["bash", "-c", command],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    text=True,
                    timeout=COMMAND_SECONDS_MAX,
                    check=False,
                )
                # Imitate the message of an interactive shell.
                killed = "Killed\n" if done.returncode == -signal.SIGKILL else ""
                check_output(block, expected, done.stdout + killed)


if __name__ == "__main__":
    run_page(pathlib.Path(sys.argv[1]).resolve())
