"""Every display gives a row the state that `run_rows` reports, and an operator who follows it pays each row once."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial

import pytest

import journal
from journal.testing import ManualClock
from journal.values.rows import REMEDIES
from tests.integration.situations.displays import DISPLAYS, OPERATOR, command_line_offer, list_problems, read_page
from tests.integration.situations.service import NAME
from tests.support import cli  # noqa: F401 - makes each command faster

BY = {"actor": OPERATOR, "reason": "test"}
RIGHT = {"ann": {"cents": 1}, "bob": {"cents": 2}}
PAID = [("pay", "ann"), ("mail", "ann"), ("pay", "bob"), ("mail", "bob")]
FOR_CONSUMERS = ("recover()", "start the consumer", "park this", "park the", "--force", "any undo", "Dismiss its")


class DeclinedError(Exception):
    pass


class Script:
    """Pays and mails each row. `trouble` is what happens to the payment for bob, and `books` has what was done."""

    def __init__(self, location, stack):
        self.location = location
        self.clock = ManualClock()
        self.j = stack.enter_context(journal.open(location, create=True, clock=self.clock, grace=0))
        self.books = []
        self.trouble = None
        self.options = {}
        self.report = None

    def run(self, rows, trouble=None):
        self.trouble = trouble
        self.clock.advance(timedelta(minutes=1))
        self.report = self.j.run_rows(NAME, rows, intents=self.intents, max_sleep=0)

    def intents(self, row):
        if row.data is not None:
            request = row.data["cents"]
            for key in (("pay", row.id), ("mail", row.id)):
                yield journal.Intent(
                    key, partial(self.send, key), request=request, permanent=DeclinedError, **self.options
                )

    def send(self, key):
        trouble = self.trouble if key == ("pay", "bob") else None
        if trouble in (None, "answer lost"):
            self.books.append(key)
        if trouble == "declined":
            raise DeclinedError("the account is closed")
        if trouble == "down":
            raise journal.NotPerformed("the bank is down")
        if trouble:
            raise TimeoutError(trouble)

    def park(self):
        self.run(RIGHT, "down")
        self.j.admin.park_event(NAME, self.report.left[0].position, **BY)

    def remedies(self):
        return [remedy for each in list_problems(self, None) for remedy in each.remedies]


def leave_out(script):
    script.run(RIGHT, "down")
    script.run({"ann": RIGHT["ann"]})


def change(script):
    script.run(RIGHT)
    script.run(RIGHT | {"bob": {"cents": 3}})


def time_out(script, trouble, **options):
    script.options = options
    script.run(RIGHT, trouble)
    script.run(RIGHT)  # With `max_sleep=0`, only the next run records that it's uncertain.


def pay_by_hand(script):
    script.run(RIGHT, "declined")
    script.j.admin.resolve(("pay", "bob"), journal.Accepted(None), **BY)
    script.books.append(("pay", "bob"))


def park(script, rows):
    script.park()
    script.run(rows)


def dismiss_and_edit(script):
    script.park()
    script.j.admin.dismiss_event(NAME, script.report.left[0].position, **BY)
    script.run(RIGHT | {"bob": {"cents": 2, "note": "edited"}})


def fail_for_an_hour(script):
    for _ in range(12):
        script.clock.advance(timedelta(minutes=5))
        script.run(RIGHT, "down")


@dataclass(frozen=True)
class Case:
    """How bob's row gets into a state, the actions that are then offered, and the rows that put it right."""

    state: str
    stage: Callable
    offers: tuple[str, ...] = ()
    rows: dict | None = None


EDITED = RIGHT | {"bob": {"cents": 2, "note": "edited"}}
SHOW, RESOLVE, DECIDE = ("describe_effect",), ("resolve", "resolve"), ("dismiss_stream", "retry_consumer")
CASES = {
    "provider is down": Case("waiting", lambda script: script.run(RIGHT, "down")),
    "left out": Case("missing", leave_out),
    "declined": Case("rejected", lambda script: script.run(RIGHT, "declined"), SHOW, EDITED),
    "edited after its payment": Case("changed", change, SHOW),
    "answer lost": Case("uncertain", partial(time_out, trouble="answer lost"), RESOLVE),
    "request lost": Case("uncertain", partial(time_out, trouble="request lost"), RESOLVE),
    "continued": Case("uncertain", partial(time_out, trouble="request lost", on_uncertain="continue"), RESOLVE),
    "parked": Case("parked", partial(park, rows=RIGHT), DECIDE),
    "parked and edited": Case("parked", partial(park, rows=EDITED), DECIDE, EDITED),
    "dismissed and edited": Case("parked", dismiss_and_edit, DECIDE, EDITED),
    "column is missing": Case("stuck", lambda script: script.run(RIGHT | {"bob": {}})),
    "keeps failing": Case("stuck", fail_for_an_hour, SHOW),
}


@pytest.fixture
def stage(tmp_path):
    numbers = itertools.count()
    with contextlib.ExitStack() as stack:
        yield lambda: Script(tmp_path / str(next(numbers)), stack)


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_displays_agree_with_the_report(stage, case):
    script = stage()
    case.stage(script)

    (row,) = script.report.left
    assert (row.id, row.state) == ("bob", case.state)
    assert [each.action for each in script.remedies()] == list(case.offers)
    for stream, (name, read) in itertools.product((None, "bob"), DISPLAYS.items()):
        shown = read(script, stream)
        assert shown.needs_operator == (script.report.exit_status == 1), name
        assert len(shown.problems) == 1, name
        assert REMEDIES[row.state].replace("`", "") in shown.text.replace("`", ""), name
        assert len(shown.offers) == len(case.offers), name
        assert shown.headline is None or f"1 {case.state} row" in shown.headline, name
        assert not [words for words in FOR_CONSUMERS if words in shown.text], name
    assert list_problems(script, "ann") == []


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_operator_who_follows_the_status_pays_each_row_once(stage, case):
    for index in range(max(len(case.offers), 1)):
        script = stage()
        case.stage(script)
        for remedy in script.remedies()[index : index + 1]:
            if remedy.outcome and (remedy.outcome == "accepted") != (("pay", "bob") in script.books):
                break  # The provider's records rule this one out.
            if remedy.action == "dismiss_stream":
                script.books += PAID[2:]  # By hand.
            command_line_offer(script, remedy).take()
        else:
            script.clock.advance(timedelta(hours=1))
            script.run(case.rows or RIGHT)

            assert Counter(script.books) == Counter(PAID)
            assert script.report.left == ()
            assert list_problems(script, None) == []


def test_rejected_row_that_was_paid_by_hand_only_waits_for_the_next_run(stage):
    script = stage()
    pay_by_hand(script)

    (problem,) = list_problems(script, None)
    assert (problem.summary, problem.needs_operator, problem.remedies) == ("1 waiting row", False, ())
    script.run(RIGHT)
    assert script.books == PAID


def test_other_pages_and_commands_do_not_offer_to_dismiss_a_rejected_row(stage):
    script = stage()
    script.run(RIGHT, "declined")

    texts = [
        read_page(script, "/consumer", name=NAME),
        read_page(script, "/effect", key='["pay","bob"]'),
        command_line_offer(script, *script.remedies()).take(),
    ]

    for text in texts:
        assert "the account is closed" in text
        assert not [words for words in ("dismiss", "delete the cursor", "recover()") if words in text.lower()]


def test_removing_many_rejected_rows_ends_the_alarm(stage):
    script, ids = stage(), [f"row{number}" for number in range(12)]

    def decline():
        raise DeclinedError

    def intents(row):
        return [] if row.data is None else [journal.Intent(("pay", row.id), decline, permanent=DeclinedError)]

    script.j.run_rows(NAME, {each: {} for each in ids}, intents=intents)
    assert [each.summary for each in list_problems(script, None)] == ["12 rejected rows"]
    script.j.run_rows(NAME, dict.fromkeys(ids), intents=intents)
    assert list_problems(script, None) == []


def test_status_of_a_long_list_reads_only_its_start_but_finds_a_stuck_row(stage, monkeypatch):
    monkeypatch.setattr("journal._ops.reports.row_problems._READ_MAX", 1)
    script = stage()

    def intents(row):
        raise journal.RetryAfter(3600) if row.data else KeyError("cents")

    rows = {f"row{number}": {"cents": 1} for number in range(25)} | {"last": {}}
    assert script.j.run_rows(NAME, rows, intents=intents, max_sleep=0).exit_status == 1

    summaries = [each.summary for each in list_problems(script, None)]
    assert summaries == ["At least 1 stuck row", "At least 20 waiting rows"]


def test_cursor_of_a_script_becomes_a_list_that_nothing_else_may_run(stage):
    script = stage()
    script.j.recover(NAME, intents=lambda _: [], keep_going=True)

    leave_out(script)

    assert [each.kind for each in script.j.admin.consumers()] == ["rows"]
    for keep_going in (False, True):
        with pytest.raises(ValueError, match="Call run_rows"):
            script.j.recover(NAME, intents=lambda _: [], keep_going=keep_going)
    with pytest.raises(ValueError, match="Call run_rows"), script.j.consumer(NAME, intents=lambda _: []):
        pass


def test_cursor_of_a_consumer_does_not_become_a_list(stage):
    script = stage()
    with script.j.consumer(NAME, intents=lambda _: [], start="beginning"):
        pass

    with pytest.raises(ValueError, match="has no list"):
        script.run(RIGHT)
    assert script.j.streams() == []
