"""Check the examples, paths and commands in the documentation."""

import contextlib
import os
import pathlib
import re
import subprocess
import sys

import pytest

from benchmarks.__main__ import PARTS, SUITES
from tests.integration.docs import pages
from tests.integration.docs.pages import PAGES, ROOT, read_blocks, wide_lines

BLOCKS = [block for page in PAGES for block in read_blocks(page)]
RUNNABLE = {"python", "console"}
# Require a language on every block, so that an unlabelled example cannot go untested.
SHOWN = {"bash", "text", "toml", "mermaid", "json", "sql", "yaml", "diff"}
PAGES_TO_RUN = [
    page for page in PAGES if any(block.language in RUNNABLE and not block.no_run for block in read_blocks(page))
]


def uses(page: pathlib.Path, text: str) -> bool:
    programs = [block.text for block in read_blocks(page) if block.language in RUNNABLE]
    if page in pages.EXAMPLES:
        programs += [file.read_text(encoding="utf-8") for file in pages.EXAMPLES[page].glob("*.py")]
    return any(text in program for program in programs)


def marks_for(page: pathlib.Path) -> list[pytest.MarkDecorator]:
    return [pytest.mark.postgres] if uses(page, "DATABASE_URL") else []


@pytest.mark.parametrize(
    "page",
    [pytest.param(page, marks=marks_for(page)) for page in PAGES_TO_RUN],
    ids=lambda page: str(page.relative_to(ROOT)),
)
def test_page_examples_print_documented_output(
    tmp_path: pathlib.Path, page: pathlib.Path, request: pytest.FixtureRequest
) -> None:
    variables = [name for name in ("DATABASE_URL", "SECOND_DATABASE_URL") if uses(page, name)]
    urls = {name: request.getfixturevalue("new_cluster")().url for name in variables}
    bin_directory = pathlib.Path(sys.executable).parent
    path = os.pathsep.join([str(bin_directory), os.environ["PATH"]])
    with contextlib.chdir(tmp_path):
        pages.write_earlier_files(page)

    done = subprocess.run(
        [sys.executable, "-W", "error", pages.__file__, page],
        cwd=tmp_path,
        env=os.environ | urls | {"PATH": path, "COLUMNS": "100", "NO_COLOR": "1"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=280,
        check=False,
    )

    assert done.returncode == 0, done.stdout
    assert "Exception occurred during processing of request" not in done.stdout


def test_code_blocks_have_known_languages() -> None:
    assert [str(block) for block in BLOCKS if block.language not in RUNNABLE | SHOWN] == []
    assert [str(block) for block in BLOCKS if block.no_run and block.language not in RUNNABLE] == []


def test_quoted_code_is_in_its_example() -> None:
    quotes = [block for block in BLOCKS if block.no_run.startswith("quoted from ")]

    assert quotes
    for quote in quotes:
        source = ROOT / "docs/examples" / quote.no_run.removeprefix("quoted from ")
        assert quote.text in source.read_text(encoding="utf-8"), str(quote)


def test_code_blocks_fit_the_page() -> None:
    shown = [block for block in BLOCKS if block.page.startswith(("README.md", "docs/")) and block.language != "mermaid"]

    assert [(str(block), line) for block in shown for line in wide_lines(block.text)] == []


def test_pages_use_only_backtick_fences() -> None:
    tildes = [page for page in PAGES if "\n~~~" in page.read_text(encoding="utf-8")]

    assert tildes == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_referenced_paths_exist(page: pathlib.Path) -> None:
    text = page.read_text(encoding="utf-8")
    named = re.findall(r"`((?:journal|recovery|tests|benchmarks|docs)/[\w/.\-]*)(?:::(\w+))?`", text)
    scripts = re.findall(r"python -m benchmarks ([\w.]+)", text)
    missing = [path for path, _ in named if not (ROOT / path).exists()]
    missing += [script for script in scripts if script not in (*SUITES, *PARTS)]
    missing += [link for link in re.findall(r"\]\(([\w/.\-]+)[#)]", text) if not (page.parent / link).exists()]
    missing += [
        f"{path}::{test}"
        for path, test in named
        if test and path not in missing and f"def {test}(" not in (ROOT / path).read_text(encoding="utf-8")
    ]

    assert missing == []
