"""A list that the last commit of format level 6 has stored continues, on both stores."""

import contextlib
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal._ops.locations import migrate
from journal.testing import ManualClock
from tests.integration.releases.old_list import (
    BY,
    LAST_FILE,
    MISSING,
    PAID,
    PAID_AND_REMOVED,
    REJECTED,
    REMOVED,
    WAITING,
    run,
)
from tests.support.interpreter import Interpreter
from tests.support.programs import extract_library

ROOT = Path(__file__).resolve().parents[3]

pytestmark = pytest.mark.needs("git history")


@pytest.fixture(scope="module")
def earlier_release(tmp_path_factory):
    source = extract_library(ROOT, "8f82f61c2", tmp_path_factory.mktemp("release"))
    with contextlib.closing(Interpreter(source)) as process:
        assert Path(process.evaluate("journal.__file__")).is_relative_to(source)
        process.run(Path(__file__).with_name("old_list.py").read_text())
        yield process


def test_list_of_an_earlier_release_is_finished_and_pays_nobody_twice(earlier_release, new_journal_location):
    location = new_journal_location()
    paid, left, as_of = earlier_release.evaluate(f"start({location!r})")
    assert paid == [PAID, PAID_AND_REMOVED]
    assert left == {REJECTED: "rejected", MISSING: "missing", WAITING: "waiting"}
    migrate(location)
    clock = ManualClock()
    clock.advance(timedelta(days=1))

    with journal.open(location, clock=clock) as j:
        with pytest.raises(ValueError, match=PAID):
            run(j, {PAID.lstrip("0"): 1200}, as_of, paid)
        with pytest.raises(ValueError, match="newer file"):
            run(j, {REMOVED: 1200}, as_of - 60, paid)
        assert run(j, LAST_FILE, as_of, paid) == {REJECTED: "rejected", MISSING: "missing"}
        assert run(j, {PAID: 9900}, as_of + 1, paid)[PAID] == "changed"

        j.admin.resolve(("pay", REJECTED), journal.NotPerformed("topped up"), resend=True, **BY)
        clock.advance(timedelta(days=1))
        assert run(j, LAST_FILE | {MISSING: 1200, PAID_AND_REMOVED: 1200, "000999": 1}, as_of + 2, paid) == {}

    assert sorted(paid) == [PAID, REJECTED, MISSING, WAITING, PAID_AND_REMOVED, "000999"]
