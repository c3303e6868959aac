"""Run the examples in the docstrings of `Journal`."""

import doctest
import inspect

import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import wide_lines

MOST_USED = {"append", "consumer", "effect", "execute", "follow", "load", "read", "get_effect", "recover", "run_effect"}
DOCSTRINGS = {name: inspect.getdoc(method) or "" for name, method in vars(journal.Journal).items()}
WITH_EXAMPLES = {name for name, text in DOCSTRINGS.items() if "```pycon" in text}


@pytest.mark.parametrize("name", sorted(MOST_USED | WITH_EXAMPLES))
def test_method_starts_with_an_example_that_prints_its_output(name: str) -> None:
    after_summary = DOCSTRINGS[name].split("\n\n")[1]
    source = after_summary.removeprefix("```pycon\n").removesuffix("```")

    with journal.open(":memory:") as j:
        j.append("orders", {"total": 1200}, op_id="order-7")
        names = {"__name__": "__main__", "journal": journal, "j": j, "bank": FakeProvider()}
        example = doctest.DocTestParser().get_doctest(source, names, name, filename=None, lineno=0)
        result = doctest.DocTestRunner(verbose=False).run(example)

    assert result.attempted > 0
    assert result.failed == 0
    assert wide_lines(source) == []
