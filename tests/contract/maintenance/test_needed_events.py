"""`reset` and `compact` keep the events that an unfinished effect or a permanent failure still needs."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Committed, Intent, Journal, NotPerformed, Settled, Uncertain
from journal.errors import InvalidCompactionError
from tests.support import cli
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.stubs import Stub

BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}


class DeclinedError(Exception):
    pass


class Shop:
    """Charges and then ships each order. `done` has what the providers have carried out."""

    def __init__(self, j: Journal, *, has_own_keys: bool = False) -> None:
        self.j = j
        self.done: list[str] = []
        self.faults: dict[str, Exception] = {}
        self.charge_options: dict[str, Any] = {}
        self._has_own_keys = has_own_keys

    def order(self, fault: Exception, *, name: str | None = None, op_id: str = "1", stream: str = "cart") -> Committed:
        """Append an order, and let the first attempt of its charge raise."""
        event = self.j.append(stream, "checked out", op_id=op_id)
        assert isinstance(event, Committed)
        self.faults["charge"] = fault
        self.recover(name)
        return event

    def key(self, event: Committed, action: str = "charge") -> Any:
        return f"{action}-{event.op_id}" if self._has_own_keys else event.effect_key(action)

    def intent(self, event: Committed, action: str, **options: Any) -> Intent:
        run = partial(self._perform, action)
        return Intent(self.key(event, action), run, idempotent=False, permanent=DeclinedError, **options)

    def recover(self, name: str | None = None) -> Settled:
        def intents(event: Committed) -> list[Intent]:
            return [self.intent(event, "charge", **self.charge_options), self.intent(event, "ship")]

        if name is None:
            return self.j.recover(0, intents=intents)
        return self.j.recover(name, intents=intents, start="beginning")

    def _perform(self, action: str) -> str:
        if action in self.faults:
            raise self.faults.pop(action)
        self.done.append(action)
        return "receipt"


@pytest.fixture(params=["effect_key", "own key"])
def shop(request: pytest.FixtureRequest, j: Journal) -> Shop:
    return Shop(j, has_own_keys=request.param == "own key")


def refusal(call: Callable[..., object], *arguments: Any, **options: Any) -> InvalidCompactionError:
    with pytest.raises(InvalidCompactionError) as caught:
        call(*arguments, **options)
    return caught.value


# Reset


@pytest.mark.parametrize("leave", [leave_open, leave_failed, leave_uncertain])
def test_direct_call_with_the_key_of_an_event_blocks_only_the_reset_of_its_stream(j: Journal, leave: Any) -> None:
    key = j.append("cart", 1, op_id="1").effect_key("charge")
    j.append("other", 1, op_id="1")
    leave(j, key)
    head = j.head()

    assert refusal(j.store.reset, "cart").key == key
    assert (j.head(), len(list(j.read("cart")))) == (head, 1)
    assert j.store.reset("other") == 2


def test_reset_succeeds_once_recover_has_finished_the_event(shop: Shop) -> None:
    event = shop.order(NotPerformed("no connection"))

    error = refusal(shop.j.store.reset, "cart")
    assert error.key == shop.key(event)
    assert "is unfinished; recover or resolve it. Let the event's remaining effects run before" in error.reason
    shop.recover()

    assert shop.j.store.reset("cart") == 2
    shop.recover()
    assert shop.done == ["charge", "ship"]


def test_reset_succeeds_once_an_unwanted_effect_is_cleared(shop: Shop) -> None:
    shop.order(NotPerformed("no connection"))

    error = refusal(shop.j.store.reset, "cart")
    assert "pass the key to clear_effect() just before the reset" in error.reason
    assert error.key is not None
    shop.j.clear_effect(error.key, reason="cancelled")

    assert shop.j.store.reset("cart") == 2
    assert (shop.recover().stopped, shop.done, list(shop.j.unfinished())) == (None, [], [])


@pytest.mark.parametrize("has_happened", [False, True])
def test_reset_succeeds_once_an_uncertain_effect_is_resolved(shop: Shop, has_happened: bool) -> None:
    event = shop.order(TimeoutError())
    shop.done += ["charge"] * has_happened
    shop.recover()

    error = refusal(shop.j.store.reset, "cart")
    assert "is uncertain; resolve it. Let the event's remaining effects run before" in error.reason
    assert "clear_effect" not in error.reason
    shop.j.admin.resolve(shop.key(event), Accepted("receipt") if has_happened else NotPerformed("no charge"), **BY)
    if not has_happened:
        assert refusal(shop.j.store.reset, "cart").key == shop.key(event)
    shop.recover()

    assert shop.j.store.reset("cart") == 2
    assert shop.done == ["charge", "ship"]


def test_refusal_does_not_suggest_clearing_an_effect_that_may_have_happened(j: Journal) -> None:
    leave_open(j, j.append("cart", 1, op_id="1").effect_key("charge"))

    assert "clear_effect" not in refusal(j.store.reset, "cart").reason


def test_uncertain_effect_that_a_cursor_has_passed_blocks_reset_until_it_is_acknowledged(shop: Shop) -> None:
    shop.charge_options = {"on_uncertain": "continue"}
    event = shop.order(TimeoutError(), name="orders")
    assert shop.recover("orders").stopped is None

    assert refusal(shop.j.store.reset, "cart").key == shop.key(event)
    shop.j.admin.resolve(shop.key(event), Uncertain(), **BY)

    assert (shop.j.store.reset("cart"), shop.done) == (2, ["ship"])


@pytest.mark.parametrize("removal", ["erase", "compact"])
def test_uncertain_effect_of_an_unreadable_event_does_not_block_reset(j: Journal, removal: str) -> None:
    key = j.append("cart", 1, op_id="1").effect_key("charge")
    leave_uncertain(j, key)
    if removal == "erase":
        j.admin.erase_stream("cart", **BY)
    else:
        j.store.compact("cart", 1, past_effects=[key])

    assert j.store.reset("cart") == 2
    assert [effect.record.key for effect in j.admin.attention()] == [key]


def test_permanent_failure_that_no_cursor_can_resend_does_not_block_reset(shop: Shop) -> None:
    shop.order(DeclinedError())

    assert shop.j.store.reset("cart") == 2


@pytest.mark.parametrize("remedy, done", [("resend", ["charge", "ship"]), ("dismiss", []), ("past_failures", [])])
def test_permanent_failure_blocks_the_reset_of_its_stream_until_someone_decides(
    shop: Shop, remedy: str, done: list[str]
) -> None:
    shop.j.append("other", 1, op_id="1")
    shop.j.recover("orders", intents=lambda _: [])
    event = shop.order(DeclinedError(), name="orders")

    error = refusal(shop.j.store.reset, "cart")
    assert (error.key, shop.j.store.reset("other")) == (shop.key(event), 2)
    assert error.reason.endswith("resend or dismiss it, or pass past_failures=True")
    if remedy == "resend":
        shop.j.admin.resolve(shop.key(event), NotPerformed("new card"), resend=True, **BY)
        shop.recover("orders")
    elif remedy == "dismiss":
        shop.j.admin.dismiss_event("orders", event.position, **BY)

    assert shop.j.store.reset("cart", past_failures=remedy == "past_failures") == 2
    assert (shop.recover("orders").stopped, shop.done) == (None, done)


def test_reset_rejects_past_failures_that_is_not_a_bool(j: Journal) -> None:
    with pytest.raises(TypeError, match="past_failures"):
        j.store.reset("cart", past_failures="no")


def test_effect_resets_its_own_stream_once(j: Journal) -> None:
    j.append("cart", "checked out", op_id="1")

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("empty"), partial(j.store.reset, "cart"))]

    assert [j.recover(0, intents=intents).stopped for _ in range(2)] == [None, None]
    assert (j.store.epoch("cart"), [record.phase for record in j.effects()]) == (2, ["accepted"])


def test_async_effect_resets_its_own_stream(path: Path) -> None:
    async def check_out() -> object:
        async with journal.open_async(path, create=True) as j:

            async def empty() -> int:
                return await asyncio.to_thread(j.store.reset, "cart")

            event = await j.append("cart", "checked out", op_id="1")
            return await j.effect(event.effect_key("empty"), run=empty)

    assert asyncio.run(check_out()) == Accepted(2, "run")


def test_effect_cannot_reset_its_stream_while_another_effect_is_unfinished(j: Journal) -> None:
    event = j.append("cart", "checked out", op_id="1")
    leave_failed(j, event.effect_key("charge"))

    blocker = j.run_effect(event.effect_key("empty"), lambda: repr(refusal(j.store.reset, "cart").key))

    assert blocker == repr(event.effect_key("charge"))
    accept(j, event.effect_key("charge"))
    assert j.store.reset("cart") == 2


# Compaction


def test_permanent_failure_blocks_compaction_until_it_is_resent(shop: Shop) -> None:
    event = shop.order(DeclinedError(), name="orders")

    error = refusal(shop.j.store.compact, "cart", event.position)
    assert (error.key, shop.j.store.floor("cart")) == (shop.key(event), 0)
    assert error.reason.endswith("failed permanently; resend or dismiss it, or pass past_failures=True")
    shop.j.admin.resolve(shop.key(event), NotPerformed("new card"), resend=True, **BY)
    assert refusal(shop.j.store.compact, "cart", event.position, past_failures=True).cursor == "orders"
    shop.recover("orders")

    assert shop.j.store.compact("cart", event.position) == event.position
    assert shop.done == ["charge", "ship"]


@pytest.mark.parametrize("way", ["dismiss", "delete the cursor", "past_failures", "past_effects", "past_cursors"])
def test_permanent_failure_that_was_given_up_is_compacted_and_never_runs(shop: Shop, way: str) -> None:
    event = shop.order(DeclinedError(), name="orders")
    overrides: dict[str, Any] = {"past_failures": True, "past_effects": [shop.key(event)], "past_cursors": ["orders"]}
    if way == "dismiss":
        assert shop.j.admin.dismiss_event("orders", event.position, **BY)
    elif way == "delete the cursor":
        shop.j.admin.move_cursor("orders", None, **BY)
    options = {name: value for name, value in overrides.items() if name == way}

    assert shop.j.store.compact("cart", event.position, **options) == event.position
    if way != "delete the cursor":
        assert shop.recover("orders").stopped is None
    assert (shop.done, list(shop.j.store.verify())) == ([], [])


def test_command_line_suggests_past_failures(tmp_path: Path) -> None:
    with journal.open(tmp_path / "shop", create=True) as j:
        Shop(j).order(DeclinedError(), name="orders")
    command = ["store", "compact", tmp_path / "shop", "cart", "--through", 1]

    rejected = cli.run(*command)

    assert rejected.exit_code == 2
    assert "failed permanently. Resend or dismiss it" in rejected.stderr
    assert cli.run_json(*command, rejected.stderr.split()[-1]) == [{"stream": "cart", "floor": 1}]


def test_permanent_failure_keeps_neither_earlier_events_nor_other_streams(shop: Shop) -> None:
    shop.j.append("cart", "checked out", op_id="earlier")
    shop.recover("orders")
    event = shop.order(DeclinedError(), name="orders")
    shop.j.append("other", "checked out", op_id="later")
    shop.recover("orders")
    allowed = event.position - 1

    assert f"compact through {allowed} at most" in refusal(shop.j.store.compact, "cart", shop.j.head()).reason
    assert shop.j.store.compact("cart", allowed) == allowed
    assert shop.j.store.compact("other", shop.j.head()) > event.position
    assert [each.op_id for each in shop.j.read("cart", after=allowed)] == ["1"]


@pytest.mark.parametrize("kind", ["handled", "unwanted", "without a name"])
def test_failure_that_leaves_nothing_to_an_operator_does_not_block_compaction(shop: Shop, kind: str) -> None:
    if kind == "handled":
        shop.charge_options = {"on_permanent_failure": Stub([])}
    elif kind == "unwanted":
        shop.charge_options = {"give_up_if": Stub(True)}
    event = shop.order(DeclinedError(), name=None if kind == "without a name" else "orders")
    assert [record.phase for record in shop.j.effects()] == ["failed"]

    assert shop.j.store.compact("cart", event.position) == event.position


def test_failed_compensation_blocks_reset_and_compaction_past_failures_until_it_is_dismissed(shop: Shop) -> None:
    shop.charge_options = {"on_permanent_failure": lambda _: [shop.intent(next(iter(shop.j.read())), "release")]}
    shop.faults["release"] = DeclinedError()
    event = shop.order(DeclinedError(), name="orders")

    compaction = refusal(shop.j.store.compact, "cart", event.position, past_failures=True)
    reset = refusal(shop.j.store.reset, "cart", past_failures=True)

    assert compaction.key == reset.key == shop.key(event, "release")
    assert shop.j.admin.dismiss_event("orders", event.position, **BY)
    assert shop.j.store.reset("cart") == 2


def test_past_failures_does_not_cover_an_uncertain_effect(j: Journal) -> None:
    key = j.append("cart", 1, op_id="1").effect_key("charge")
    leave_uncertain(j, key)

    assert refusal(j.store.compact, "cart", 1, past_failures=True).key == key
