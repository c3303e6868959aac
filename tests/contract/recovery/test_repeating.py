"""`Intent(reconcile="repeat")`, for a provider that has idempotency keys but no lookup."""

from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, EffectFailedError, EffectUnresolvedError, Intent, Journal, NotPerformed, current_attempt
from journal.testing import ManualClock
from tests.support.cli import json_logger
from tests.support.stubs import START_TIME, Crash, Stub, unused

BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}
HOUR = timedelta(hours=1)


class Declined(Exception):
    pass


class Bank:
    """Answers a known key with its first outcome, for a day.

    `troubles` has the fate of the next requests: "refused" sends nothing, "dropped" times out before it arrives, "lost"
    loses the response, "killed" ends the process instead, and "slow" takes two hours to arrive.
    """

    def __init__(self, clock: ManualClock) -> None:
        self.clock = clock
        self.troubles: list[str] = []
        self.empty_cards: set[str] = set()
        self.charged: list[str] = []
        self.requests = 0
        self._outcomes: dict[str, tuple[Any, bool]] = {}

    def charge(self, order: str) -> str:
        self.requests += 1
        trouble = self.troubles.pop(0) if self.troubles else ""
        if trouble == "refused":
            raise NotPerformed("connection refused")
        if trouble == "dropped":
            raise TimeoutError("no answer")
        if trouble == "slow":
            self.clock.advance(2 * HOUR)
        is_paid = self._outcome(current_attempt().idempotency_key, order)
        if trouble == "lost":
            raise TimeoutError("no answer")
        if trouble == "killed":
            raise Crash
        if not is_paid:
            raise Declined("insufficient funds")
        return f"receipt for {order}"

    def _outcome(self, key: str, order: str) -> bool:
        if key not in self._outcomes or self._outcomes[key][0] <= self.clock.now:
            is_paid = order not in self.empty_cards
            self._outcomes[key] = self.clock.now + 24 * HOUR, is_paid
            if is_paid:
                self.charged.append(order)
        return self._outcomes[key][1]


class Shop:
    """Charges for an order and ships it. A cancellation refunds the charge, and a failed charge releases the stock."""

    def __init__(self, j: Journal, bank: Bank) -> None:
        self.j = j
        self.bank = bank
        self.done: list[str] = []
        self.options: dict[str, Any] = {}

    def place(self, order: str = "order-1") -> None:
        self.j.append(order, "placed", op_id="place")

    def cancel(self) -> None:
        self.j.append("order-1", "cancelled", op_id="cancel")

    def work(self, calls: int = 1) -> str | None:
        """Call `recover`, and return why the last call stopped."""
        stops = [self.j.recover("orders", intents=self.intents).stopped for _ in range(calls)]
        return stops[-1].reason if stops[-1] else None

    def intents(self, event: Committed) -> list[Intent]:
        order = event.stream

        def is_cancelled() -> bool:
            return any(each.data == "cancelled" for each in self.j.read(order))

        def step(action: str, **options: Any) -> Intent:
            run = partial(self.done.append, f"{action} {order}")
            return Intent((action, order), run, idempotent=False, **options)

        if event.data == "cancelled":
            try:
                self.j.result(("charge", order))
            except EffectFailedError:
                return []
            return [step("refund")]
        options: dict[str, Any] = {
            "run": partial(self.bank.charge, order),
            "reconcile": "repeat",
            "idempotent": 23 * HOUR,
            "permanent": Declined,
            "give_up_if": is_cancelled,
            "on_permanent_failure": lambda error: [step("release")],
        }
        charge = Intent(("charge", order), **options | self.options)
        return [charge, step("ship", give_up_if=is_cancelled)]


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(START_TIME)


@pytest.fixture
def bank(clock: ManualClock) -> Bank:
    return Bank(clock)


@pytest.fixture
def shop(j: Journal, bank: Bank) -> Shop:
    shop = Shop(j, bank)
    shop.place()
    return shop


@pytest.mark.parametrize("trouble", ["lost", "dropped"])
def test_timeout_before_a_cancellation_needs_no_operator(shop: Shop, bank: Bank, trouble: str) -> None:
    bank.troubles = [trouble]
    assert shop.work() == "failed"
    shop.cancel()

    assert shop.work() is None

    assert (bank.charged, shop.done) == (["order-1"], ["refund order-1"])
    assert not shop.j.admin.status().needs_operator


def test_crash_before_a_cancellation_needs_no_operator(shop: Shop, bank: Bank) -> None:
    bank.troubles = ["killed"]
    with pytest.raises(Crash):
        shop.work()
    shop.cancel()

    assert (shop.work(), bank.charged, shop.done) == (None, ["order-1"], ["refund order-1"])


def test_effect_that_certainly_did_not_happen_still_gives_up(shop: Shop, bank: Bank) -> None:
    bank.troubles = ["refused"]
    shop.work()
    shop.cancel()

    assert (shop.work(), bank.requests, shop.done) == (None, 1, ["release order-1"])


@pytest.mark.parametrize("limit", [{}, {"give_up_if": None, "give_up_after": HOUR}], ids=["condition", "period"])
def test_effect_in_doubt_is_repeated_through_an_outage(
    shop: Shop, bank: Bank, clock: ManualClock, limit: dict[str, Any]
) -> None:
    shop.options = limit
    bank.troubles = ["lost", "refused", "refused", "refused"]
    shop.work()
    shop.cancel()
    for _ in range(3):
        clock.advance(2 * HOUR)
        assert shop.work() == "failed"

    assert (shop.work(), bank.charged, shop.done) == (None, ["order-1"], ["refund order-1"])


@pytest.mark.parametrize("trouble", ["lost", "dropped"])
def test_decline_after_a_timeout_is_final_and_blocks_nobody(shop: Shop, bank: Bank, trouble: str) -> None:
    bank.empty_cards.add("order-1")
    bank.troubles = [trouble]
    good_orders = [f"order-{number}" for number in range(2, 11)]
    for order in good_orders:
        shop.place(order)

    assert shop.work(calls=2) is None

    assert shop.done == ["release order-1", *(f"ship {order}" for order in good_orders)]
    assert not shop.j.admin.status().needs_operator


def test_decline_without_a_handler_is_not_in_doubt(shop: Shop, bank: Bank) -> None:
    shop.options = {"on_permanent_failure": None}
    bank.empty_cards.add("order-1")
    bank.troubles = ["lost"]
    shop.work(calls=2)

    with pytest.raises(EffectFailedError, match="insufficient funds"):
        shop.j.result(("charge", "order-1"))


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_effect_in_doubt_waits_for_an_operator_once_its_key_has_expired(
    shop: Shop, bank: Bank, clock: ManualClock, is_cancelled: bool
) -> None:
    bank.troubles = ["lost"]
    shop.work()
    if is_cancelled:
        shop.cancel()
    clock.advance(25 * HOUR)

    assert shop.work(calls=2) == "uncertain"

    assert (bank.requests, shop.done) == (1, [])
    assert shop.j.admin.status().needs_operator


@pytest.mark.parametrize("options", [{}, {"on_permanent_failure": None}], ids=["handler", "no handler"])
def test_decline_that_comes_after_the_key_has_expired_leaves_the_doubt(
    shop: Shop, bank: Bank, clock: ManualClock, options: dict[str, Any]
) -> None:
    shop.options = options
    bank.troubles = ["lost", "slow"]
    shop.work()
    bank.empty_cards.add("order-1")
    clock.advance(22.5 * HOUR)

    shop.work(calls=2)

    assert (bank.charged, shop.done) == (["order-1"], [])
    with pytest.raises(EffectUnresolvedError):
        shop.j.result(("charge", "order-1"))


def test_effect_gives_up_without_a_repeat_once_an_operator_has_ruled_it_out(shop: Shop, bank: Bank) -> None:
    bank.troubles = ["dropped"]
    shop.work()
    shop.cancel()
    shop.j.admin.resolve(("charge", "order-1"), NotPerformed(), **BY)

    assert (shop.work(), bank.requests, shop.done) == (None, 1, ["release order-1"])


def test_decline_cannot_undo_a_success_whose_result_was_rejected(shop: Shop) -> None:
    shop.options = {"run": Stub(object(), Declined()), "idempotent": "forever"}

    assert (shop.work(calls=3), shop.done) == ("unresolved", [])


Restore = Callable[[], Shop]


@pytest.fixture
def backed_up(open_journal: Callable[..., Journal], tmp_path: Path, bank: Bank) -> Shop:
    """Return a shop whose backup has an order, but none of its effects."""
    shop = Shop(open_journal(tmp_path / "live", logger=json_logger(tmp_path / "old.log")), bank)
    shop.place()
    shop.j.store.backup(tmp_path / "backup")
    return shop


@pytest.fixture
def restore(open_journal: Callable[..., Journal], clock: ManualClock, tmp_path: Path, path: Any, bank: Bank) -> Restore:
    def restore() -> Shop:
        journal.restore(tmp_path / "backup", path, clock=clock)
        shop = Shop(open_journal(), bank)
        shop.j.admin.confirm_restored(logs=[tmp_path / "old.log"], **BY)
        return shop

    return restore


@pytest.mark.parametrize("empty_cards, done", [(set(), "refund order-1"), ({"order-1"}, "release order-1")])
def test_attempt_that_a_restore_has_lost_is_settled_by_a_repeat(
    backed_up: Shop, restore: Restore, bank: Bank, empty_cards: set[str], done: str
) -> None:
    bank.empty_cards = empty_cards
    bank.troubles = ["lost"]
    backed_up.work()
    shop = restore()
    shop.cancel()

    assert (shop.work(), bank.requests, shop.done) == (None, 2, [done])


def test_decline_cannot_undo_a_success_that_a_restore_has_lost(backed_up: Shop, restore: Restore) -> None:
    backed_up.work()
    shop = restore()
    shop.options = {"run": Stub(Declined())}

    assert (shop.work(calls=3), shop.done) == ("failed", [])


def test_lost_decline_of_a_repeat_comes_back_in_doubt_without_a_handler(
    backed_up: Shop, restore: Restore, bank: Bank
) -> None:
    backed_up.options = {"on_permanent_failure": None}
    bank.empty_cards.add("order-1")
    bank.troubles = ["lost"]
    backed_up.work(calls=2)
    shop = restore()
    shop.options = backed_up.options

    assert (shop.work(), bank.requests) == (None, 2)
    with pytest.raises(EffectUnresolvedError, match="another attempt may have succeeded"):
        shop.j.result(("charge", "order-1"))


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "options, error, message",
    [
        ({"idempotent": None}, ValueError, r"idempotent=timedelta\(hours=23\)"),
        ({"idempotent": False}, ValueError, r"idempotent=timedelta\(hours=23\)"),
        ({"reconcile": "retry"}, TypeError, "reconcile must be a function or 'repeat', not 'retry'"),
        ({"reconcile": None}, ValueError, "pass reconcile='repeat'"),
    ],
)
def test_mistake_raises_before_anything_is_sent_or_stored(
    shop: Shop, bank: Bank, options: dict[str, Any], error: type[Exception], message: str
) -> None:
    shop.options = options

    with pytest.raises(error, match=message):
        shop.j.recover(0, intents=shop.intents)

    assert (bank.requests, shop.j.head()) == (0, 1)


@pytest.mark.invalid_input
def test_effect_that_runs_at_most_once_cannot_be_repeated(j: Journal) -> None:
    with pytest.raises(ValueError, match="Use an Intent"):
        j.effect("charge", run=unused(), reconcile="repeat")

    assert j.head() == 0
