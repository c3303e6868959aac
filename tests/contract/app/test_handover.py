"""Effects with `key=`, with which a reaction continues a consumer's effects, and the consumer those of the reaction."""

import contextlib
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

import pytest
import structlog
from structlog.testing import capture_logs

import journal
from journal import Accepted, App, NotPerformed, Settled, current_attempt, errors
from journal.admin import Admin
from journal.testing import ManualClock
from tests.support.apps import DAY
from tests.support.handover import DeclinedError, Placed, declare_reaction, intents_for

ORDERS = ("first", "second", "third")


class FakeProviders:
    """Counts what happens. `faults` has the answers to the next requests for each `(effect, order)`."""

    def __init__(self) -> None:
        self.faults: dict[tuple[str, str], list[str]] = defaultdict(list)
        self.can_look_up = True
        self.happened: Counter[tuple[str, str]] = Counter()
        self.keys: dict[tuple[str, str], set[str]] = defaultdict(set)

    def charge(self, order: str) -> str:
        return self._request(("charge", order), is_duplicate=False)

    def find_charge(self, order: str) -> str | None:
        self.keys["charge", order].add(current_attempt().idempotency_key)
        if not self.can_look_up:
            return None
        if not self.happened["charge", order]:
            raise NotPerformed("no such charge")
        return "receipt"

    def ship(self, order: str) -> str:
        is_known_key = current_attempt().idempotency_key in self.keys["ship", order]
        return self._request(("ship", order), is_duplicate=is_known_key and self.happened["ship", order] > 0)

    def _request(self, effect: tuple[str, str], *, is_duplicate: bool) -> str:
        self.keys[effect].add(current_attempt().idempotency_key)
        fault = self.faults[effect].pop(0) if self.faults[effect] else None
        if fault == "declined":  # Only once, so that a repeated request would show as a charge.
            raise DeclinedError
        if fault != "lost-request" and not is_duplicate:
            self.happened[effect] += 1
        if fault is not None:
            raise TimeoutError
        return "receipt"


class Shop:
    """Runs either release on one journal. Each call opens the journal again, as a deployment does."""

    def __init__(self, path: Any) -> None:
        self.path = path
        self.clock = ManualClock()
        self.providers = FakeProviders()
        with self.open() as j:
            j.recover("orders", intents=intents_for(self.providers))
            self.events = [j.append("orders", Placed(5), op_id=order) for order in ORDERS]

    def open(self) -> journal.Journal:
        return journal.open(self.path, events=Placed, clock=self.clock)

    def copy_cursor(self) -> None:
        with self.open() as j:
            j.save_cursor("on/orders", j.cursor("orders"))

    def run_consumer(self, rounds: int = 3) -> Settled:
        with self.open() as j:
            results = []
            for _ in range(rounds):
                self.clock.advance(100)
                results.append(j.recover("orders", intents=intents_for(self.providers)))
            return results[-1]

    def run_reaction(self, rounds: int = 3, **options: Any) -> None:
        with contextlib.closing(App(self.path, events=Placed, clock=self.clock, **options)) as app:
            declare_reaction(app, self.providers)
            for _ in range(rounds):
                self.clock.advance(100)
                app.recover()

    def resolve_uncertain(self) -> int:
        """Answer as an operator who has asked the bank, and return the number of answers."""
        with self.open() as j:
            records = list(j.effects(phase="uncertain"))
            for record in records:
                has_happened = self.providers.happened["charge", str(record.key[2])]
                outcome = Accepted("receipt") if has_happened else NotPerformed("no such charge")
                j.resolve(record.key, outcome, expected_position=record.position, reason="asked the bank")
            return len(records)

    def check(self, *, unpaid: str | None = None) -> None:
        """Check that each paid order was charged and shipped once, and that each effect had one idempotency key."""
        paid = [order for order in ORDERS if order != unpaid]
        assert dict(self.providers.happened) == {(effect, order): 1 for effect in ("charge", "ship") for order in paid}
        assert {len(keys) for keys in self.providers.keys.values()} == {1}


@pytest.fixture
def shop(path: Any) -> Iterator[Shop]:
    shop = Shop(path)
    with capture_logs() as logs:
        yield shop
    structlog.reset_defaults()  # `capture_logs` leaves it configured, so later tests would log `logs_dropped`.
    assert [line for line in logs if line["event"] == "effect_shared"] == []
    with shop.open() as j:
        assert list(j.verify()) == []


# The state in which the first release leaves the second order: its effect, the provider's answer, and the rounds.
STATES = {
    "new": ("charge", [], 0),
    "finished": ("charge", [], 1),
    "refused": ("charge", ["declined"], 1),
    "interrupted before the charge": ("charge", ["lost-request"], 1),
    "interrupted after the charge": ("charge", ["lost-response"], 1),
    "interrupted before the shipment": ("ship", ["lost-request"], 1),
    "interrupted after the shipment": ("ship", ["lost-response"], 1),
    "uncertain and not charged": ("charge", ["lost-request"], 2),
    "uncertain and charged": ("charge", ["lost-response"], 2),
}


def reach(shop: Shop, state: str, run: Callable[[int], object]) -> None:
    effect, faults, rounds = STATES[state]
    shop.providers.faults[effect, "second"] = list(faults)
    shop.providers.can_look_up = not state.startswith("uncertain")
    if rounds:
        run(rounds)
    shop.providers.can_look_up = True


def finish(shop: Shop, state: str, run: Callable[[], object]) -> None:
    run()
    if state.startswith("uncertain"):
        assert not shop.providers.keys.get(("ship", "second"))
        assert shop.resolve_uncertain() == 1
        run()
    shop.check(unpaid="second" if state == "refused" else None)


@pytest.mark.slow
@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("cursor", ["saved", "before the second order", "beginning"])
def test_reaction_continues_a_consumer_and_is_rolled_back(shop: Shop, state: str, cursor: str) -> None:
    reach(shop, state, shop.run_consumer)
    shop.copy_cursor()
    if cursor != "saved":
        with shop.open() as j:  # A consumer that is killed has done more than its cursor shows.
            earlier = 0 if cursor == "beginning" else shop.events[0].position
            j.save_cursor("on/orders", min(earlier, j.cursor("orders")))

    finish(shop, state, shop.run_reaction)

    settled = shop.run_consumer(1)
    assert (settled.stopped, settled.ran) == (None, 0)


@pytest.mark.slow
@pytest.mark.parametrize("state", STATES)
def test_consumer_continues_a_reaction_that_is_then_deployed_again(shop: Shop, state: str) -> None:
    shop.copy_cursor()
    reach(shop, state, shop.run_reaction)

    finish(shop, state, shop.run_consumer)

    finish(shop, "refused" if state == "refused" else "finished", shop.run_reaction)
    with shop.open() as j:
        jobs = Admin(j).jobs(handler="orders").jobs
        assert sorted(job.status for job in jobs) == ["completed"] * 2 + [
            "failed" if state == "refused" else "completed"
        ]


@pytest.mark.slow
@pytest.mark.parametrize("state", STATES)
def test_releases_that_take_turns_repeat_nothing(shop: Shop, state: str) -> None:
    def take_turns() -> None:
        for _ in range(2):
            shop.run_reaction(1)
            shop.run_consumer(1)

    shop.copy_cursor()
    reach(shop, state, shop.run_consumer)

    finish(shop, state, take_turns)


@pytest.mark.parametrize("is_in_doubt", [False, True], ids=["certain", "in doubt"])
def test_rollback_after_retention_neither_repeats_nor_ships_a_refused_order(shop: Shop, is_in_doubt: bool) -> None:
    def expire(*, is_cursor_kept: bool) -> list[str]:
        shop.clock.advance(2 * DAY)
        with shop.open() as j:
            if not is_cursor_kept:
                j.delete_cursor("orders")
        shop.run_reaction(1, retention=timedelta(days=1))
        with shop.open() as j:
            return [record.phase for record in j.effects()]

    shop.copy_cursor()
    if is_in_doubt:
        refuse_idempotent_charge(shop)
    else:
        shop.providers.faults["charge", "second"] = ["declined"]
    shop.run_reaction()
    assert expire(is_cursor_kept=True) == ["failed"]

    settled = shop.run_consumer(1)

    assert (settled.stopped, settled.ran, settled.failed_permanently) == (None, 0, 1)
    shop.check(unpaid="second")
    assert expire(is_cursor_kept=False) == []


def refuse_idempotent_charge(shop: Shop) -> None:
    """Leave the second order's charge as failed for good, after an attempt with an unknown outcome."""
    shop.providers.faults["charge", "second"] = ["lost-request", "declined"]
    key = shop.events[1].effect_key("charge")
    with shop.open() as j:
        for error in (TimeoutError, errors.EffectFailedError):
            with pytest.raises(error):
                j.run_effect(key, lambda: shop.providers.charge("second"), permanent=DeclinedError)


def test_direct_call_shares_the_result_of_a_low_level_effect(app: App) -> None:
    @app.effect(key=lambda order: ("payment", order))
    def charge(order: str) -> str:
        return "from the app"

    app.journal.effect(("payment", "a"), run=lambda: "from the journal", request={"cents": 5})

    assert [charge("a"), charge("b")] == ["from the journal", "from the app"]
    assert app.journal.run_effect(("payment", "b"), lambda: "again", request={"cents": 5}) == "from the app"


def test_two_functions_with_one_key_conflict(app: App) -> None:
    @app.effect(key=lambda order: order)
    def charge(order: str) -> str:
        return "charged"

    @app.effect(key=lambda order: order)
    def refund(order: str) -> str:
        return "refunded"

    charge("a")

    with pytest.raises(errors.EffectConflictError):
        refund("a")


def test_other_arguments_with_the_same_key_conflict(app: App) -> None:
    @app.effect(key=lambda order: order)
    def charge(order: str, cents: int) -> int:
        return cents

    assert [charge("a", 5), charge("a", 5)] == [5, 5]
    with pytest.raises(errors.EffectConflictError):
        charge("a", 6)


def test_call_waits_for_a_low_level_effect_with_a_request_in_the_same_process(app: App) -> None:
    has_started, may_finish = threading.Event(), threading.Event()

    def send() -> str:
        has_started.set()
        assert may_finish.wait(30)
        return "from the journal"

    @app.effect(key=lambda order: order)
    def charge(order: str) -> str:
        return "from the app"

    with ThreadPoolExecutor() as threads:
        threads.submit(app.journal.effect, "a", run=send, request={"cents": 5})
        assert has_started.wait(30)
        second = threads.submit(charge, "a")
        try:
            with pytest.raises(TimeoutError):  # A conflict would be raised at once.
                second.result(timeout=0.1)
        finally:
            may_finish.set()

        assert second.result() == "from the journal"


@pytest.mark.invalid_input
@pytest.mark.parametrize("option, value", [("once_per", lambda order: order), ("match", ["order"])])
def test_key_cannot_be_combined_with_another_identity(app: App, option: str, value: Any) -> None:
    def charge(order: str) -> None:
        pass

    with pytest.raises(ValueError, match=f"key=.*{option}="):
        app.effect(key=lambda order: order, **{option: value})(charge)
