"""How the core's generators make their requests."""

import re

from tests.conftest import ROOT

PLAIN_YIELD = re.compile(r"\byield (requests\.)?Read\(")


def test_reads_use_yield_from() -> None:
    """The value of a plain `yield` is `Any`, so mypy would not check how the result is used."""
    modules = (ROOT / "journal").rglob("*.py")

    assert [path for path in modules if PLAIN_YIELD.search(path.read_text(encoding="utf-8"))] == []
