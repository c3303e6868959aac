"""Check the versions of the site that are meant for coding assistants."""

import json
import pathlib
import re
import subprocess
import sys

from tests.conftest import ROOT

# Only these pages are built, because the whole site is slow. The last two come before the first in the alphabet.
PAGES = ["guides/service.md", "guides/commands.md", "examples/index.md"]


def read_title(page: pathlib.Path) -> str:
    return page.read_text(encoding="utf-8").splitlines()[0].removeprefix("# ")


def test_both_files_start_with_the_readme_and_the_guide_to_a_service(tmp_path: pathlib.Path) -> None:
    config = {
        "INHERIT": str(ROOT / "mkdocs.yml"),
        "exclude_docs": "\n".join(["*.md", "*.py", *(f"!/{name}" for name in PAGES)]),
    }
    command = [sys.executable, "-m", "mkdocs", "build", "--quiet", "--no-strict", "--config-file=-"]
    subprocess.run([*command, f"--site-dir={tmp_path}"], input=json.dumps(config), text=True, cwd=ROOT, check=True)
    index = (tmp_path / "llms.txt").read_text(encoding="utf-8")
    full_text = (tmp_path / "llms-full.txt").read_text(encoding="utf-8")
    titles = [read_title(ROOT / "docs" / name) for name in PAGES]

    assert re.findall(r"^- \[(.*?)\]", index, re.MULTILINE) == ["Overview", *titles]
    assert [title for title in re.findall(r"^# (.*)", full_text, re.MULTILINE) if title in titles] == titles
    before_the_guides = full_text.partition(f"\n# {titles[0]}\n")[0]
    assert "pip install" in before_the_guides
    assert "```python" in before_the_guides
