"""What the commands call sagas, rows and groups of effects."""

import contextlib

import msgspec
import pytest

import journal
from journal import Intent, Saga, Step, Undo
from tests.support.cli import run
from tests.support.stubs import Stub


class DeclinedError(Exception):
    pass


class Visited(msgspec.Struct):
    page: str


@pytest.fixture
def path(tmp_path):
    return tmp_path / "journal"


def status_of(path):
    return " ".join(run("status", path, "--full").stdout.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    "undo, on_undone, label",
    [
        (Undo(Stub(1)), Step("apology", Stub(TimeoutError())), "step 'apology' of order/2"),
        ({"refund": Undo(Stub(TimeoutError()))}, None, "undo 'refund' of 'charge' in order/2"),
    ],
)
def test_saga_beside_other_event_types_is_named_by_its_steps(path, undo, on_undone, label):
    steps = [Step("charge", Stub(1), undo=undo), Step("ship", Stub(DeclinedError()), undo="impossible")]
    orders = Saga("order", dict, steps, permanent=DeclinedError, on_undone=on_undone)
    with journal.open(path, create=True, events=Visited | orders.reducer.events, state=orders.reducer, grace=0) as j:
        orders.start(j, "2", {})
        orders.recover(j, max_sleep=0)

    assert label in status_of(path)
    assert "SagaEvent" not in status_of(path)


def test_headline_names_the_row_without_escaping_its_quotes(path):
    name = """Pat "Red" O'Brien"""
    with journal.open(path, create=True) as j:
        pay = Stub(DeclinedError("no such account"))
        j.run_rows("payouts", {name: 1}, intents=lambda row: [Intent(row.id, pay, permanent=DeclinedError)])

    assert f"row '{name}': DeclinedError: no such account" in run("status", path).stdout.replace("\n", " ")


def test_offer_says_in_words_that_nothing_is_done_yet(path):
    with journal.open(path, create=True) as j:
        j.append("orders", 1, op_id="a")
        j.recover("charges", intents=lambda event: [Intent(event.effect_key("charge"), Stub(TimeoutError()))])
        j.recover("charges", intents=lambda event: [Intent(event.effect_key("charge"), Stub(TimeoutError()))])

    assert "No effect is recorded as done" in status_of(path)


def test_offer_names_a_group_by_its_error(path):
    with journal.open(path, create=True, grace=0) as j:
        for number in (1, 1, 2, 2):
            with contextlib.suppress(journal.EffectUnresolvedError):
                j.effect(("charge", number), run=Stub(TimeoutError("no answer")), reconcile=Stub(None))
        subjects = {remedy.subject for problem in j.admin.status().problems for remedy in problem.remedies}

    assert "2 charge effects with the error 'TimeoutError: no answer'" in subjects
