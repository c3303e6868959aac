"""Two effects of one event that have the same key, in one call of `intents` or in two cursors."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from journal import Committed, Intent, Journal, NotPerformed, Settled
from journal.errors import EffectConflictError
from tests.support.journals import wait_for_waiters
from tests.support.operators import BY
from tests.support.stubs import RecordingLogger, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub


class DeclinedError(Exception):
    pass


@pytest.fixture
def log() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def j(open_journal: Callable[..., Journal], log: RecordingLogger) -> Journal:
    opened = open_journal(logger=log)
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


@pytest.mark.parametrize("container, paid_before", [(list, []), (iter, ["ann"])])
def test_loop_with_one_key_raises_until_the_second_key_changes(j: Journal, container: Any, paid_before: Any) -> None:
    paid: list[str] = []

    def payouts(names: dict[str, str], event: Committed) -> Any:
        return container([Intent(event.effect_key(names[seller]), partial(paid.append, seller)) for seller in names])

    with pytest.raises(ValueError, match="change only the second key"):
        j.recover("payouts", intents=partial(payouts, {"ann": "payout", "bob": "payout"}))
    assert paid == paid_before
    assert j.recover("payouts", intents=partial(payouts, {"ann": "payout", "bob": "payout to bob"})).stopped is None
    assert paid == ["ann", "bob"]


@pytest.mark.parametrize("requests", [(1, None), (None, 1)])
def test_one_request_does_not_make_two_intents_one(j: Journal, requests: tuple[Any, Any]) -> None:
    with pytest.raises(ValueError, match="pass the same request= to both"):
        j.recover(0, intents=lambda _: [Intent("pay", unused(), request=each) for each in requests])
    assert j.get_effect("pay") is None


def test_equal_partials_and_equal_requests_are_one_effect(j: Journal) -> None:
    pay, mail = Stub("paid"), Stub("sent")
    intents = [Intent("pay", partial(pay, partial(str, "ann"), cents=5)) for _ in range(2)]
    intents += [Intent("mail", partial(mail, copy), request="welcome") for copy in range(2)]
    assert j.recover(0, intents=lambda _: intents).ran == 2
    assert (pay.count, mail.count) == (1, 1)


def test_handler_that_returns_an_earlier_step_needs_a_request(j: Journal) -> None:
    reserve, second_card = Stub("seat"), Stub("receipt")

    def steps(request: Any, _: Committed) -> Iterator[Intent]:
        def with_second_card(_: object) -> list[Intent]:
            return [Intent("reserve", partial(reserve, "again"), request=request), Intent("card 2", second_card)]

        yield Intent("reserve", reserve, request=request)
        yield Intent("card 1", Stub(DeclinedError()), permanent=DeclinedError, on_permanent_failure=with_second_card)

    with pytest.raises(ValueError, match="pass the same request= to both"):
        j.recover("orders", intents=partial(steps, None))
    assert j.recover("orders", intents=partial(steps, "seat 7")).stopped is None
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


def test_renamed_cursor_reuses_its_effects_once_the_old_one_is_deleted(j: Journal, log: RecordingLogger) -> None:
    mail = Stub("sent")
    send(j, "mail", mail)
    assert "delete the other cursor" in conflict_of(send(j, "mails", mail))
    j.admin.move_cursor("mail", None, **BY)
    assert send(j, "mails", mail).reused == 1
    assert mail.count == 1
    assert not log.named("effect_shared")


@pytest.mark.parametrize("first_request, lines", [(None, 1), ("welcome", 0)])
def test_request_lets_two_cursors_share_an_effect(
    j: Journal, log: RecordingLogger, first_request: Any, lines: int
) -> None:
    mail = Stub("sent")
    send(j, "mail", mail, request=first_request)
    assert "pass the same request= in both" in conflict_of(send(j, "audit", mail))
    assert send(j, "audit", mail, request="welcome").reused == 1
    assert mail.count == 1
    assert len(log.named("effect_shared")) == lines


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
