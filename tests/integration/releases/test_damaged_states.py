"""The migration corrects the compacted states that an import has damaged in version 0.7."""

import operator
from collections.abc import Callable

import pytest

import journal
from journal import Reducer
from tests.support import cli
from tests.support.migration import OtherVersion

IMPORT_TWICE_AND_COMPACT = """
import operator

def rows(stream, *numbers):
    return [{"stream": stream, "op_id": str(n), "operation": n, "at": "2024-01-01T00:00:00Z"} for n in numbers]

total = journal.Reducer(int, operator.add, int)
with journal.open(location, state=total) as j:
    first = rows("healthy", 1, 2) + rows("continued", 1, 2) + rows("idle", 1, 2)
    j.import_events(first)
    j.compact("healthy", 1)
    j.import_events(first + rows("new", 1))
    j.compact("continued", 3)
    j.compact("idle", 6)
    j.append("continued", 3, op_id="3")
    j.append("healthy", 3, op_id="3")
"""


@pytest.mark.needs("git history")
def test_migration_corrects_the_position_of_a_compacted_state(
    old_version: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    old_version.run(f"location = {location!r}")
    old_version.run(IMPORT_TWICE_AND_COMPACT)
    old_version.run("with journal.open(location, state=total) as j: cursor = j.load('idle').cursor")
    assert old_version.evaluate("int(cursor)") > 6

    assert cli.run("store", "migrate", location).exit_code == 0

    with journal.open(location, state=Reducer(int, operator.add, int)) as j:
        assert list(j.verify(deep=True)) == []
        j.append("idle", 3, op_id="3")
        assert [j.load(stream).state for stream in ("healthy", "continued", "idle")] == [6, 6, 6]
