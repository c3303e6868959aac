"""An operator who follows the status of a list pays each row once. The table checks what the displays say."""

import contextlib
import itertools
from collections import Counter
from datetime import timedelta
from functools import partial

import pytest

import journal
from journal.admin import Remedy
from journal.values.rows import IN_DOUBT_WARNING
from tests.integration.situations.displays import OFFERS, command_line_offer, list_problems, read_page
from tests.integration.situations.lists import (
    CASES,
    EDITED,
    PAID,
    RIGHT,
    Bank,
    Script,
    leave_out,
    pay_by_hand,
    time_out,
)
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
            script.run(RIGHT if case.state == "rejected" and PAY in script.books else case.rows or RIGHT)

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


def test_effect_of_a_rejected_row_leaves_the_dismissal_to_its_row(stage):
    script = stage()
    script.run(RIGHT, "declined")

    texts = [
        read_page(script.service, "/effect", key='["pay","bob"]'),
        offer(script, "describe_effect").take(),
    ]

    for text in texts:
        assert "the account is closed" in text
        assert not [words for words in ("dismiss", "delete the cursor", "recover()") if words in text.lower()]


def take_printed(script, words):
    """Paste the only command that `journal status` introduces with some words."""
    (printed,) = (each for each in OFFERS["command line"](script.service, None) if words in each.text)
    return printed.take()


@pytest.mark.parametrize("name, rows", [("left out", {"ann": RIGHT["ann"]}), ("declined", RIGHT)])
def test_row_that_is_not_wanted_is_cleared_and_never_sent(stage, name, rows):
    script = stage()
    CASES[name].stage(script)

    take_printed(script, "If you don't want to send row 'bob'")

    assert list_problems(script.service, None) == []
    for given in (rows, RIGHT, RIGHT | {"bob": None}):
        script.run(given)
        assert (script.books, script.report.exit_status) == (PAID[:2], 0)


@pytest.mark.parametrize("state", ["missing", "rejected"])
def test_row_that_may_have_happened_gets_a_warning_instead_of_a_dismissal(stage, state):
    script = stage()

    def fail(error):
        raise error

    def intents(row):
        lost = partial(fail, TimeoutError("no answer"))
        if state == "missing":
            yield journal.Intent(PAY, lost, idempotent="forever")
        else:
            yield journal.Intent(PAY, lost, on_uncertain="continue")
            yield journal.Intent(("mail", "bob"), partial(fail, DeclinedError()), permanent=DeclinedError)

    for rows in ({"bob": 1}, {"bob": 1}, {}):
        script.clock.advance(timedelta(minutes=1))
        (row,) = script.j.run_rows(NAME, rows, intents=intents, max_sleep=0).left
        if row.state == "uncertain":
            script.j.admin.resolve(PAY, journal.Uncertain(), **BY)

    assert (row.state, row.may_have_happened) == (state, True)
    assert "dismiss_stream" not in [each.action for each in remedies_of(script)]
    for text in (str(row), read_page(script.service, "/")):
        assert IN_DOUBT_WARNING in text


def test_one_resend_covers_only_the_rows_that_are_still_rejected_with_that_error(stage):
    script = stage()
    names = ["ann", "bob", "closed", "dismissed", "parked", "removed", "corrected"]
    bank = Bank(script.j, script.clock, names)
    bank.errors["closed"] = DeclinedError("410 the account is closed")
    bank.run()
    (printed,) = (each for each in OFFERS["command line"](script.service, None) if "--all" in each.command)
    assert "the 6 rejected rows with the error 'DeclinedError: 402 insufficient funds'" in printed.text

    script.j.admin.dismiss_stream(NAME, "dismissed", **HOLD)
    script.j.admin.resolve(("pay", "parked"), journal.NotPerformed("on hold"), **HOLD)  # That parks its row.
    bank.is_empty = False
    bank.rows |= {"removed": None, "corrected": 2}
    bank.run()
    bank.errors.clear()

    assert "queued 2 effects" in printed.take()
    assert {row.id: row.state for row in bank.run().left} == {"closed": "rejected", "parked": "parked"}
    assert sorted(bank.paid) == [("ann", 1), ("bob", 1), ("corrected", 2)]


def test_resend_never_sends_a_version_whose_replacement_has_had_no_turn(stage):
    script = stage()
    bank = Bank(script.j, script.clock, ["ann", "removed", "corrected"])
    bank.run()
    script.j.admin.pause(NAME, **BY)
    bank.rows |= {"removed": None, "corrected": 2}
    bank.run()
    bank.is_empty = False

    take_printed(script, "common cause")
    script.j.admin.resume(NAME, **BY)

    assert bank.run().exit_status == 0
    assert sorted(bank.paid) == [("ann", 1), ("corrected", 2)]


def test_rows_that_are_rejected_again_can_be_resent_again(stage):
    script = stage()
    bank = Bank(script.j, script.clock, ["ann", "bob"])
    for _ in range(2):
        assert bank.run().exit_status == 1
        take_printed(script, "resend the 2 rejected rows")
    bank.is_empty = False

    assert bank.run().exit_status == 0
    assert sorted(bank.paid) == [("ann", 1), ("bob", 1)]


def test_script_without_a_list_gets_one_resend_too(stage):
    script = stage()
    bank = Bank(script.j, script.clock, [])
    for name in ("ann", "bob"):
        script.j.append(name, 1, op_id="may")

    def intents(event):
        return bank.intents(journal.Row(event.stream, event.data, event.op_id))

    run = partial(script.j.recover, NAME, intents=intents, keep_going=True, start="beginning", max_sleep=0)
    run()
    bank.is_empty = False
    take_printed(script, "resend the 2 rejected effects")

    assert run().left == ()
    assert sorted(bank.paid) == [("ann", 1), ("bob", 1)]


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
