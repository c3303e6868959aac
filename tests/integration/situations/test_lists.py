"""An operator who follows the status of a list pays each row once. The table checks what the displays say."""

import contextlib
import itertools
from collections import Counter
from datetime import timedelta

import pytest

import journal
from tests.integration.situations.displays import command_line_offer, list_problems, read_page
from tests.integration.situations.lists import CASES, PAID, RIGHT, Script, leave_out, pay_by_hand
from tests.integration.situations.service import NAME, RECOVER, Service
from tests.integration.situations.troubles import DeclinedError
from tests.support import cli  # noqa: F401 - makes each command faster


def remedies_of(script):
    return [remedy for each in list_problems(script.service, None) for remedy in each.remedies]


@pytest.fixture
def stage(tmp_path):
    numbers = itertools.count()
    with contextlib.ExitStack() as stack:

        def new_script():
            folder = tmp_path / str(next(numbers))
            folder.mkdir()
            return Script(stack.enter_context(contextlib.closing(Service(folder, folder / "journal", RECOVER))))

        yield new_script


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_operator_who_follows_the_status_pays_each_row_once(stage, case):
    for index in range(max(len(case.offers), 1)):
        script = stage()
        case.stage(script)
        assert [each.action for each in remedies_of(script)] == list(case.offers)
        assert list_problems(script.service, "ann") == []
        for remedy in remedies_of(script)[index : index + 1]:
            if remedy.outcome and (remedy.outcome == "accepted") != (("pay", "bob") in script.books):
                break  # The provider's records rule this one out.
            if remedy.action == "dismiss_stream":
                script.books += PAID[2:]  # By hand.
            command_line_offer(script.service, remedy).take()
        else:
            script.clock.advance(timedelta(hours=1))
            script.run(case.rows or RIGHT)

            assert Counter(script.books) == Counter(PAID)
            assert script.report.left == ()
            assert list_problems(script.service, None) == []


def test_rejected_row_that_was_paid_by_hand_only_waits_for_the_next_run(stage):
    script = stage()
    pay_by_hand(script)

    (problem,) = list_problems(script.service, None)
    assert (problem.summary, problem.needs_operator, problem.remedies) == ("1 waiting row", False, ())
    script.run(RIGHT)
    assert script.books == PAID


def test_other_pages_and_commands_do_not_offer_to_dismiss_a_rejected_row(stage):
    script = stage()
    script.run(RIGHT, "declined")

    texts = [
        read_page(script.service, "/consumer", name=NAME),
        read_page(script.service, "/effect", key='["pay","bob"]'),
        command_line_offer(script.service, *remedies_of(script)).take(),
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
    assert [each.summary for each in list_problems(script.service, None)] == ["12 rejected rows"]
    script.j.run_rows(NAME, dict.fromkeys(ids), intents=intents)
    assert list_problems(script.service, None) == []


def test_status_of_a_long_list_reads_only_its_start_but_finds_a_stuck_row(stage, monkeypatch):
    monkeypatch.setattr("journal._ops.reports.row_problems._READ_MAX", 1)
    script = stage()

    def intents(row):
        raise journal.RetryAfter(3600) if row.data else KeyError("cents")

    rows = {f"row{number}": {"cents": 1} for number in range(25)} | {"last": {}}
    assert script.j.run_rows(NAME, rows, intents=intents, max_sleep=0).exit_status == 1

    summaries = [each.summary for each in list_problems(script.service, None)]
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
