"""Two effects of one event that have the same key, in one call of `intents` or in two cursors."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from journal import Committed, Intent, Journal, NotPerformed, Settled
from journal.errors import EffectConflictError
from tests.support.journals import wait_for_waiters
from tests.support.operators import BY
from tests.support.stubs import Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub


class DeclinedError(Exception):
    pass


@pytest.fixture
def j(open_journal: Callable[..., Journal]) -> Journal:
    opened = open_journal()
    opened.append("order", "placed", op_id="request")
    return opened


def send(j: Journal, cursor: str | int, run: Any, name: str = "send", is_lazy: bool = False, **how: Any) -> Settled:
    def intents(event: Committed) -> Any:
        items = [Intent(event.effect_key(name), run, permanent=DeclinedError, **how)]
        return iter(items) if is_lazy else items

    return j.recover(cursor, intents=intents, start="beginning" if isinstance(cursor, str) else None)


def conflict_of(settled: Settled) -> str:
    assert settled.stopped is not None
    assert settled.stopped.reason == "conflict"
    assert isinstance(settled.stopped.error, EffectConflictError)
    return settled.stopped.error.reason


@pytest.mark.parametrize("sellers", [["ann", "bob", "eve"], ["ann"] * 3], ids=["three sellers", "equal lines"])
@pytest.mark.parametrize("container, paid_before", [(list, []), (iter, ["ann"])])
def test_loop_with_one_key_raises_until_the_keys_after_the_first_change(
    j: Journal, container: Any, paid_before: list[str], sellers: list[str]
) -> None:
    paid: list[str] = []

    def payouts(names: list[str], event: Committed) -> Any:
        return container(
            Intent(event.effect_key(name), partial(paid.append, seller), request=event.data)
            for name, seller in zip(names, sellers, strict=True)
        )

    with pytest.raises(ValueError, match="change only its repeats"):
        j.recover("payouts", intents=partial(payouts, ["payout"] * 3))
    assert paid == paid_before
    assert j.recover("payouts", intents=partial(payouts, ["payout", "payout 2", "payout 3"])).stopped is None
    assert paid == sellers


def test_changing_only_the_repeat_of_a_key_keeps_the_effects_before_it(j: Journal) -> None:
    paid: list[str] = []

    def payouts(names: list[str], event: Committed) -> Any:
        return (Intent(event.effect_key(name), partial(paid.append, name[:3])) for name in names)

    with pytest.raises(ValueError, match="keep each key for its first use"):
        j.recover("payouts", intents=partial(payouts, ["ann", "bob", "ann"]))

    assert j.recover("payouts", intents=partial(payouts, ["ann", "bob", "ann 2"])).stopped is None
    assert paid == ["ann", "bob", "ann"]


@pytest.mark.parametrize("is_in_handler", [False, True])
def test_one_intent_that_reads_a_loop_variable_raises(j: Journal, is_in_handler: bool) -> None:
    paid: list[str] = []

    def payouts(_: object) -> Iterator[Intent]:
        payout = Intent("payout", lambda: paid.append(seller))
        for seller in ("ann", "bob"):  # noqa: B007 - the lambda reads it
            yield payout

    charge = Intent("charge", Stub(DeclinedError()), permanent=DeclinedError, on_permanent_failure=payouts)
    with pytest.raises(ValueError, match="the second would never run"):
        j.recover("payouts", intents=(lambda _: [charge]) if is_in_handler else payouts)
    assert (paid, j.cursor("payouts")) == (["ann"], 0)


@pytest.mark.parametrize("marks", [(False, False), (True, False), (False, True)])
@pytest.mark.parametrize("container", [list, iter])
def test_two_intents_are_one_effect_once_both_are_shared(j: Journal, container: Any, marks: Any) -> None:
    mail = Stub("sent")

    def mails(marks: Any, _: Committed) -> Any:
        return container(Intent("mail", mail, request="welcome", shared=each) for each in marks)

    with pytest.raises(ValueError, match="pass shared=True to both"):
        j.recover("mails", intents=partial(mails, marks))
    assert j.recover("mails", intents=partial(mails, (True, True))).stopped is None
    assert mail.count == 1


def test_shared_intents_with_different_requests_conflict(j: Journal) -> None:
    intents = [Intent("pay", Stub("paid"), request=5, shared=True), Intent("pay", unused(), request=9, shared=True)]
    assert "different request" in conflict_of(j.recover(0, intents=lambda _: intents))


@pytest.mark.parametrize("container", [list, iter])
@pytest.mark.parametrize("is_nested", [False, True])
def test_handler_may_return_an_earlier_intent_but_not_a_copy(j: Journal, container: Any, is_nested: bool) -> None:
    reserve, second_card = Stub("seat"), Stub("receipt")
    reservation = Intent("reserve", reserve, request="seat 7")

    def declined(key: str, *instead: Intent) -> Intent:
        decline = Stub(DeclinedError())
        return Intent(key, decline, permanent=DeclinedError, on_permanent_failure=lambda _: container(instead))

    def order(again: Intent, _: Committed) -> Any:
        steps = [reservation, declined("card 1", again, Intent("card 2", second_card))]
        return container([declined("voucher", *steps)] if is_nested else steps)

    with pytest.raises(ValueError, match="pass shared=True to both"):
        j.recover("orders", intents=partial(order, replace(reservation)))
    assert j.recover("orders", intents=partial(order, reservation)).stopped is None
    assert (reserve.count, second_card.count) == (1, 1)


@pytest.mark.parametrize("is_lazy", [False, True])
@pytest.mark.parametrize(
    "mail, how",
    [
        ("sent", {}),
        (NotPerformed(), {}),
        (DeclinedError(), {}),
        (TimeoutError(), {"idempotent": "forever"}),
        (TimeoutError(), {"on_uncertain": "continue"}),
    ],
    ids=["accepted", "failed", "declined", "open", "uncertain"],
)
def test_cursor_stops_at_anothers_key_until_it_has_its_own(j: Journal, mail: Any, how: Any, is_lazy: bool) -> None:
    for _ in range(2):
        send(j, "mail", Stub(mail), **how)
    head, text = j.head(), Stub("texted")
    reason = conflict_of(send(j, "sms", text, is_lazy=is_lazy, **how))
    assert reason.startswith("consumer 'mail' has used this key")
    assert reason.index("keep the key") < reason.index("Change this consumer's key")
    assert (text.count, j.head()) == (0, head)
    (status,) = (each for each in j.admin.consumers() if each.name == "sms")
    assert (status.reason, status.is_stuck) == ("conflict", True)
    assert f"{status.error} {status.advice}".lower().startswith(reason.lower())
    assert status.is_stuck  # No retry can end this conflict.

    assert send(j, "sms", text, "text").stopped is None
    assert text.count == 1


@pytest.mark.parametrize("outcome", ["sent", DeclinedError()], ids=["accepted", "declined"])
def test_cursor_stops_after_waiting_for_anothers_attempt(j: Journal, outcome: Any) -> None:
    slow = BlockingStub(outcome)
    mail = BackgroundCall(lambda: send(j, "mail", slow))
    slow.wait_until_entered()
    text = BackgroundCall(lambda: send(j, "sms", unused()))
    wait_for_waiters(j, 1)
    slow.open()
    assert mail.result().stopped is None
    assert conflict_of(text.result()).startswith("consumer 'mail'")


def test_renamed_cursor_reuses_its_effects_once_the_old_one_is_deleted(j: Journal) -> None:
    mail = Stub("sent")
    send(j, "mail", mail)
    assert "delete the other cursor" in conflict_of(send(j, "mails", mail))
    j.admin.move_cursor("mail", None, **BY)
    assert send(j, "mails", mail).reused == 1
    assert mail.count == 1


@pytest.mark.parametrize("requests", [(None, None), (None, "order"), ("order", None), ("order", "order")])
@pytest.mark.parametrize("outcomes", [["sent"], [NotPerformed(), "sent"]], ids=["accepted", "unfinished"])
def test_two_cursors_share_an_effect_only_with_shared(j: Journal, requests: Any, outcomes: list[Any]) -> None:
    mail = Stub(*outcomes)
    send(j, "mail", mail, request=requests[0])
    assert "pass shared=True in both" in conflict_of(send(j, "audit", unused(), request=requests[1]))
    assert send(j, "audit", mail, request=requests[1], shared=True).stopped is None
    assert send(j, "mail", mail, request=requests[0], shared=True).stopped is None
    assert mail.count == len(outcomes)


def test_different_requests_are_not_blamed_on_the_other_cursor(j: Journal) -> None:
    send(j, "mail", Stub("sent"), request="welcome")
    assert "different request" in conflict_of(send(j, "sms", unused(), request="code"))
    (status,) = (each for each in j.admin.consumers() if each.name == "sms")
    assert "delete" not in str(status.advice)


def test_recover_without_a_name_may_do_any_cursors_work(j: Journal) -> None:
    mail = Stub(NotPerformed(), "sent")
    send(j, "mail", mail)
    assert send(j, 0, mail).ran == 1
    assert send(j, "mail", mail).reused == 1


def test_cursors_may_share_a_key_between_different_events(j: Journal) -> None:
    j.append("refund", "placed", op_id="request")
    welcome = Stub("sent")
    for stream in ("order", "refund"):
        settled = j.recover(stream, intents=lambda _: [Intent("welcome", welcome)], stream=stream, start="beginning")
        assert settled.stopped is None
    assert welcome.count == 1
