"""An operator who follows the status of a list pays each row once. The table checks what the displays say."""

import contextlib
import itertools
from collections import Counter
from datetime import timedelta

import pytest

import journal
from journal.admin import Remedy
from tests.integration.situations.displays import command_line_offer, list_problems, read_page
from tests.integration.situations.lists import CASES, EDITED, PAID, RIGHT, Script, leave_out, pay_by_hand, time_out
from tests.integration.situations.service import NAME, RECOVER, Service
from tests.integration.situations.troubles import DeclinedError
from tests.support import cli  # noqa: F401 - makes each command faster
from tests.support.operators import BY

PAY = ("pay", "bob")
HOLD = {"actor": "eve", "reason": "paid by hand"}
RAISED = RIGHT | {"bob": {"cents": 9}}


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


def offer(script, action, outcome=None):
    (remedy,) = (each for each in remedies_of(script) if (each.action, each.outcome) == (action, outcome))
    return command_line_offer(script.service, remedy)


def page_of_payment(script):
    return read_page(script.service, "/effect", key='["pay","bob"]')


@pytest.mark.parametrize("rows", [RIGHT, EDITED], ids=["unchanged", "edited"])
def test_resolution_of_a_dismissed_row_says_that_it_only_records(stage, rows):
    script = stage()
    time_out(script, "request lost")
    script.j.admin.dismiss_stream(NAME, "bob", force=True, **HOLD)
    script.run(rows)

    resolution = offer(script, "resolve", "not-performed")
    assert (
        f"not be sent until you also retry its row with `journal retry PATH {NAME} --stream=bob --resend`"
        in resolution.text
    )
    assert "dismissed by eve with the reason 'paid by hand'" in resolution.text
    resolution.take()
    script.run(rows)
    assert script.books == PAID[:2]

    command_line_offer(script.service, Remedy("resend_stream", "", {"name": NAME, "stream": "bob"}, "unpaid")).take()
    script.run(rows)
    assert script.books == PAID


@pytest.mark.parametrize("rows", [RIGHT, EDITED], ids=["unchanged", "edited"])
def test_parked_row_stays_parked_after_a_resolution_and_names_who_has_parked_it(stage, rows):
    script = stage()
    time_out(script, "request lost")
    script.j.admin.park_event(NAME, script.report.left[0].position, force=True, **HOLD)
    script.run(rows)

    resolution = offer(script, "resolve", "not-performed")
    assert "will not be sent until you also retry its row, which was parked by eve" in resolution.text
    resolution.take()
    script.run(rows)
    assert script.books == PAID[:2]

    assert "parked by eve with the reason 'paid by hand'" in offer(script, "retry_consumer").text
    offer(script, "retry_consumer").take()
    script.run(rows)
    assert script.books == PAID


def test_resend_of_a_parked_row_says_whose_park_it_overrides(stage):
    script = stage()
    time_out(script, "request lost")
    script.j.admin.park_event(NAME, script.report.left[0].position, force=True, **HOLD)

    page = read_page(script.service, "/effect", key='["pay","bob"]')

    assert "overrides the park: the row was parked by eve with the reason 'paid by hand'" in page


def test_retry_of_a_removed_row_does_not_promise_its_payout(stage):
    script = stage()
    time_out(script, "request lost")
    script.j.admin.park_event(NAME, script.report.left[0].position, force=True, **HOLD)
    script.run(RIGHT | {"bob": None})
    offer(script, "resolve", "not-performed").take()

    retry = offer(script, "retry_consumer")

    assert "which are only those of its removal" in retry.text
    retry.take()
    script.run(RIGHT | {"bob": None})
    assert PAY not in script.books
    script.run(RIGHT)
    assert script.books == PAID


def test_corrected_row_names_who_has_dismissed_it_and_why(stage):
    script = stage()
    script.run(RIGHT, "declined")
    script.j.admin.dismiss_stream(NAME, "bob", **HOLD)
    script.run(EDITED)

    for text in (str(script.report.left[0]), offer(script, "retry_consumer").text):
        assert "dismissed by eve with the reason 'paid by hand'" in text


def test_edited_row_has_one_resend_which_sends_its_latest_version(stage):
    script = stage()
    time_out(script, "request lost")
    script.run(RAISED)

    assert page_of_payment(script).count("It did not happen") == 1
    resolution = offer(script, "resolve", "not-performed")
    assert "will be sent as the row's latest version asks" in resolution.text
    resolution.take()
    script.run(RAISED)
    assert (script.books, script.report.left) == (PAID, ())


def test_row_whose_edit_has_continued_past_a_doubt_is_only_sent_after_another_edit(stage):
    script = stage()
    time_out(script, "request lost", on_uncertain="continue")
    script.run(EDITED)

    assert page_of_payment(script).count("It did not happen") == 1
    resolution = offer(script, "resolve", "not-performed")
    assert "will not be sent until you edit its row again" in resolution.text
    resolution.take()
    script.run(EDITED)
    assert PAY not in script.books
    script.run(RIGHT)
    assert Counter(script.books) == Counter(PAID)


def test_resend_of_a_rejected_row_says_that_a_run_must_be_given_the_row(stage):
    script = stage()
    script.run(RIGHT, "declined")

    assert "will be sent by the next run that is given its row" in page_of_payment(script)
    script.j.admin.resolve(PAY, journal.NotPerformed("fixed"), resend=True, **BY)
    script.run({"ann": RIGHT["ann"]})
    assert script.books == PAID[:2]
    script.run(RIGHT)
    assert script.books == PAID


@pytest.mark.parametrize(
    "way_out, books", [(("resolve", "not-performed"), PAID), (("dismiss_stream",), PAID[:2])], ids=["send", "dismiss"]
)
def test_edited_row_with_an_unknown_outcome_is_announced_as_stuck_and_has_a_way_out(stage, way_out, books):
    script = stage()
    time_out(script, "request lost")
    script.run(RAISED)

    assert "the row stays stuck" in page_of_payment(script)
    script.j.admin.resolve(PAY, journal.Uncertain(), **BY)
    script.run(RAISED)
    assert [row.state for row in script.report.left] == ["stuck"]
    offer(script, *way_out).take()
    script.run(RAISED)
    assert (script.books, script.report.left) == (books, ())


def test_rows_with_different_errors_have_no_common_error(stage):
    script = stage()
    script.j.run_rows(NAME, {"ann": "cents", "bob": "iban"}, intents=lambda row: {}[row.data])

    assert [(each.count, each.error) for each in list_problems(script.service, None)] == [(2, None)]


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
