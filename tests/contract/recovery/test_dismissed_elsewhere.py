"""What other cursors do with an effect whose event an operator has dismissed in the consumer "payouts"."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

import pytest

import journal
from journal import (
    Accepted,
    Committed,
    EffectFailedError,
    Execute,
    Intent,
    Journal,
    NotPerformed,
    Retry,
    Settled,
    Transaction,
)
from journal._engine.consumers.repairs import cursor_actions
from journal.admin import CursorStatus
from journal.errors import EffectConflictError
from tests.support.operators import BY
from tests.support.races import Races
from tests.support.stubs import RecordingLogger
from tests.support.threads import BackgroundCall, wait_until

Intents = Callable[[Committed], Iterable[Intent | Execute]]


class DeclinedError(Exception):
    pass


class Service:
    """Has one sale, whose payout fails until `fix` is called. `sent` lists the requests since then."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.position = j.append("ann", "sold", op_id="sale").position
        self.errors: dict[str, Exception] = {"pay": NotPerformed("the bank is down")}
        self.options: dict[str, dict[str, Any]] = {}
        self.sent: list[str] = []

    def send(self, step: str) -> None:
        self.sent.append(step)
        if step in self.errors:
            raise self.errors[step]

    def intent(self, step: str) -> Intent:
        options = {"idempotent": "forever", "permanent": DeclinedError, "shared": True, **self.options.get(step, {})}
        return Intent(step, partial(self.send, step), **options)

    def steps(self, *steps: str) -> Intents:
        return lambda _: [self.intent(step) for step in steps]

    def recover(self, cursor: int | str, intents: Intents | None = None) -> Settled:
        start: Any = "beginning" if isinstance(cursor, str) else None
        return self.j.recover(cursor, intents=intents or self.steps("pay", "mail"), start=start)

    def park(self, intents: Intents | None = None) -> None:
        assert self.recover("payouts", intents).stopped
        self.j.admin.park_event("payouts", self.position, force=True, **BY)
        self.fix()

    def dismiss(self) -> None:
        assert self.j.admin.dismiss_event("payouts", self.position, **BY)

    def fail_and_dismiss(self, intents: Intents | None = None) -> None:
        self.park(intents)
        self.dismiss()

    def fix(self) -> None:
        self.errors.clear()
        self.sent.clear()

    def status(self, name: str) -> CursorStatus:
        return next(each for each in self.j.admin.consumers() if each.name == name)


@pytest.fixture
def log() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def service(open_journal: Callable[..., Journal], log: RecordingLogger) -> Service:
    return Service(open_journal(logger=log))


# A replay, and the successor of a deleted cursor


@pytest.mark.parametrize("error", [NotPerformed("down"), TimeoutError()], ids=["failed", "in doubt"])
def test_replay_ends_the_event_at_a_dismissed_payout(service: Service, log: RecordingLogger, error: Exception) -> None:
    service.errors["pay"] = error
    service.fail_and_dismiss()
    head = service.j.head()

    settled = service.recover(0)

    assert (settled.stopped, settled.failed_permanently) == (None, 1)
    assert (service.sent, service.j.head()) == ([], head)
    assert log.only("effect_dismissed").level == "warning"


def test_replay_runs_an_event_that_is_only_parked(service: Service) -> None:
    service.park()

    service.recover(0)

    assert service.sent == ["pay", "mail"]


def test_replay_does_not_send_a_payout_that_was_dismissed_with_its_stream(service: Service) -> None:
    service.recover("payouts")
    assert service.j.admin.dismiss_stream("payouts", "ann", **BY).events == 1
    service.fix()

    assert (service.recover(0).stopped, service.sent) == (None, [])


def test_replay_does_not_send_a_declined_payout_that_was_dismissed_and_resolved(service: Service) -> None:
    service.errors["pay"] = DeclinedError()
    service.recover("payouts")
    service.dismiss()
    service.j.admin.resolve("pay", NotPerformed("declined"), **BY)
    service.fix()

    assert (service.recover(0).stopped, service.sent) == (None, [])


def test_dismissed_payout_does_not_start_together_with_the_outcome_before_it(service: Service) -> None:
    service.fail_and_dismiss()

    service.recover(0, service.steps("book", "pay", "mail"))

    assert service.sent == ["book"]


def test_command_after_a_dismissed_payout_does_not_run(service: Service) -> None:
    def close(tx: Transaction) -> None:
        tx.append("ledger", "paid")

    def intents(_: Committed) -> Iterable[Intent | Execute]:
        yield service.intent("pay")
        yield Execute(close, name="close")

    service.fail_and_dismiss(intents)

    assert (service.recover(0, intents).stopped, service.sent, service.j.streams()) == (None, [], ["ann"])


def test_dismissed_compensation_is_not_sent_again(service: Service) -> None:
    service.errors = {"pay": DeclinedError(), "refund": NotPerformed("down")}
    service.options["pay"] = {"on_permanent_failure": service.steps("refund", "apologize")}
    service.fail_and_dismiss()

    assert (service.recover(0).stopped, service.sent) == (None, [])


def test_dismissed_payout_does_not_give_up_and_call_its_handler(service: Service) -> None:
    service.fail_and_dismiss()
    service.options["pay"] = {
        "idempotent": False,
        "give_up_if": lambda: True,
        "on_permanent_failure": service.steps("refund"),
    }

    assert (service.recover(0).stopped, service.sent) == (None, [])


def test_another_event_can_still_use_the_key(service: Service) -> None:
    service.fail_and_dismiss()
    service.j.append("bob", "sold", op_id="sale")

    settled = service.recover(0)

    assert (settled.failed_permanently, service.sent) == (1, ["pay", "mail"])


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("was_dismissed", [True, False], ids=["dismissed", "dismissed by the deletion"])
def test_successor_of_a_deleted_cursor_ends_the_event_and_logs_that(
    service: Service, log: RecordingLogger, was_dismissed: bool, concurrency: int
) -> None:
    j = service.j
    service.park()
    if was_dismissed:
        service.dismiss()
    j.admin.move_cursor("payouts", None, force=True, **BY)

    with j.consumer("successor", intents=service.steps("pay", "mail"), start="beginning", concurrency=concurrency):
        j.wait_for_cursor("successor", service.position)

    line = log.only("effect_dismissed")
    assert (service.sent, line.level, line.values["consumer"]) == ([], "error", "successor")
    with pytest.raises(EffectFailedError):  # An undo can rely on this.
        j.result("pay")


def test_own_consumer_can_still_retry_the_event_after_a_replay(service: Service) -> None:
    service.fail_and_dismiss()
    service.recover(0)

    assert service.j.admin.retry_consumer("payouts", position=service.position, **BY)
    service.recover("payouts")

    assert service.sent == ["pay", "mail"]


# Two consumers that share an effect


def test_dismissed_mail_does_not_stop_the_order_that_shares_its_payout(j: Journal) -> None:
    j.append("shop", "opened", op_id="1")  # After running its effect, a walk assumes that the next one is new too.
    service = Service(j)
    service.errors = {"mail": NotPerformed("no such address")}
    service.fail_and_dismiss(lambda event: service.steps("pay", "mail")(event) if event.data == "sold" else [])

    def orders(event: Committed) -> list[Intent]:
        steps = ["pay", "order"] if event.data == "sold" else ["stock"]
        return [service.intent(step) for step in steps]

    assert (service.recover("orders", orders).stopped, service.sent) == (None, ["stock", "order"])


def test_other_consumer_stops_at_the_shared_effect(service: Service) -> None:
    service.fail_and_dismiss()

    stop = service.recover("orders", service.steps("pay", "order")).stopped

    assert stop is not None
    assert (stop.key, stop.reason, type(stop.error), service.sent) == ("pay", "conflict", EffectConflictError, [])
    status = service.status("orders")
    assert (status.reason, status.key, status.is_stuck) == ("dismissed", "pay", True)


@pytest.mark.parametrize(
    "way_out, sent",
    [
        (lambda j, _: j.admin.resolve("pay", Accepted(None), **BY), ["order"]),
        (lambda j, _: j.clear_effect("pay", reason="still needed"), ["pay", "order"]),
        (lambda j, position: j.admin.retry_consumer("payouts", position=position, **BY), ["pay", "order"]),
        (lambda j, _: j.admin.move_cursor("payouts", None, **BY), []),
    ],
    ids=["paid by hand", "cleared", "retried", "old cursor deleted"],
)
def test_other_consumer_continues_after_an_operators_decision(
    service: Service, way_out: Callable[[Journal, int], object], sent: list[str]
) -> None:
    orders = service.steps("pay", "order")
    service.fail_and_dismiss()
    service.recover("orders", orders)

    way_out(service.j, service.position)

    assert service.status("orders").reason == "resolved"
    assert (service.recover("orders", orders).stopped, service.sent) == (None, sent)


def test_consumer_with_concurrency_is_stuck_only_in_that_stream(service: Service) -> None:
    j = service.j
    service.fail_and_dismiss()
    bob = j.append("bob", "sold", op_id="sale").position

    def orders(event: Committed) -> list[Intent]:
        return [service.intent("pay" if event.stream == "ann" else "order")]

    with j.consumer("orders", intents=orders, start="beginning", concurrency=4, retry=Retry(initial=3600)):
        j.wait_for_cursor("orders", bob, only=True)
        wait_until(lambda: service.status("orders").waiting)

    (waiting,) = service.status("orders").waiting
    assert (waiting.stream, waiting.reason, waiting.is_stuck, service.sent) == ("ann", "dismissed", True, ["order"])


# Races with the operator


@pytest.mark.parametrize("cursor", [0, "orders"])
def test_payout_is_not_sent_if_it_is_dismissed_during_its_lookup(service: Service, cursor: int | str) -> None:
    def find() -> None:
        BackgroundCall(service.dismiss).result()
        raise NotPerformed("no such payout")

    service.errors["pay"] = TimeoutError()
    service.options["pay"] = {"idempotent": False, "reconcile": find}
    service.park()

    service.recover(cursor)

    assert service.sent == []


def test_payout_is_not_sent_if_it_is_dismissed_just_after_the_check(service: Service, races: Races) -> None:
    service.park()
    races.after(cursor_actions, "is_dismissed", service.dismiss)

    assert (service.recover(0).stopped, service.sent) == (None, [])


def test_payout_is_sent_after_an_unrelated_action_on_its_consumer(service: Service, races: Races) -> None:
    service.park()
    races.after(cursor_actions, "is_dismissed", lambda: service.j.admin.pause("payouts", **BY))

    assert (service.recover(0).stopped, service.sent) == (None, ["pay", "mail"])


@pytest.mark.postgres
@pytest.mark.slow
def test_payout_is_sent_if_another_process_also_clears_it(postgres_url: str, races: Races) -> None:
    with journal.open(postgres_url, create=True) as j, journal.open(postgres_url) as other:

        def pause_and_clear() -> None:
            other.admin.pause("payouts", **BY)
            other.clear_effect("pay", reason="start again")

        service = Service(j)
        service.park()
        races.after(cursor_actions, "is_dismissed", pause_and_clear)

        assert (service.recover(0).stopped, service.sent) == (None, ["pay", "mail"])
