"""Plant every mechanical mistake in a listing, and print those that the page's own test doesn't notice.

Run `python -m tests.integration.docs.mutants`, optionally with one page, such as `docs/guides/service.md`. A mutant
deletes a statement, drops an option, negates a condition or swaps a step's name.
"""

import argparse
import ast
import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from tests.integration.docs.pages import ROOT, write_earlier_files, write_files


class Listing(NamedTuple):
    page: str
    program: str
    test: str
    steps: list[str]


LISTINGS = [
    Listing(
        "docs/guides/service.md",
        "adverts.py",
        "test_adverts.py",
        ["reserve", "translate", "screen", "review", "approval", "charge"],
    ),
]
_ONE_SURPRISE = """
import functools, journal.testing
journal.testing.explore = functools.partial(journal.testing.explore, surprises=1)
"""


def mutate(node: ast.AST, steps: list[str]) -> Iterator[tuple[str, str, Any]]:
    """Yield a description, a field of a node and its wrong value, for each mistake that the node allows."""
    is_top_level = isinstance(node, ast.Module)
    for field in ("body", "orelse"):
        statements = getattr(node, field, None)
        if isinstance(statements, list) and not is_top_level:
            for each in statements:
                others = [ast.Pass() if other is each else other for other in statements]
                yield f"line {each.lineno}: delete the statement", field, others
    if isinstance(node, ast.Call):
        for option in node.keywords:
            kept = [other for other in node.keywords if other is not option]
            yield f"line {option.lineno}: drop {option.arg}=", "keywords", kept
    if isinstance(node, ast.If | ast.IfExp):
        yield f"line {node.lineno}: negate the condition", "test", ast.UnaryOp(ast.Not(), node.test)
    if isinstance(node, ast.Return) and isinstance(node.value, ast.Compare | ast.Constant):
        yield f"line {node.lineno}: negate the result", "value", ast.UnaryOp(ast.Not(), node.value)
    if isinstance(node, ast.Constant) and isinstance(node.value, str) and node.value in steps:
        other = steps[steps.index(node.value) - 1]
        yield f"line {node.lineno}: swap {node.value!r} for {other!r}", "value", other


def mutants_of(source: str, steps: list[str]) -> Iterator[tuple[str, str]]:
    """Yield the description and the source of each mutant."""
    tree = ast.parse(source)
    for node in list(ast.walk(tree)):
        for description, field, wrong in list(mutate(node, steps)):
            right = getattr(node, field)
            setattr(node, field, wrong)
            yield description, ast.unparse(tree)
            setattr(node, field, right)


def passes(test: str) -> bool:
    """Run a printed test. Most mutants already fail with one surprise, which is much quicker, so try that first."""
    for conftest in (_ONE_SURPRISE, ""):
        Path("conftest.py").write_text(conftest, encoding="utf-8")
        command = [sys.executable, "-B", "-m", "pytest", "-x", "-q", "--disable-plugin-autoload", test]
        if subprocess.run(command, capture_output=True, check=False).returncode:
            return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("page", nargs="?", choices=[listing.page for listing in LISTINGS])
    page = parser.parse_args().page
    for listing in LISTINGS:
        if page not in (None, listing.page):
            continue
        with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
            write_earlier_files(ROOT / listing.page)
            write_files(ROOT / listing.page)
            if not passes(listing.test):
                sys.exit(f"{listing.test} fails without a mutant")
            program = Path(listing.program)
            mutants = list(mutants_of(program.read_text(encoding="utf-8"), listing.steps))
            caught = 0
            for description, source in mutants:
                program.write_text(source, encoding="utf-8")
                if passes(listing.test):
                    print(f"survived: {listing.program}, {description}", flush=True)
                else:
                    caught += 1
            print(f"{listing.test} has caught {caught} of {len(mutants)} mutants", flush=True)


if __name__ == "__main__":
    main()
