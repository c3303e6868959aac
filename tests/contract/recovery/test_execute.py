"""`Execute`, and effects that run a command themselves."""

import asyncio
import contextvars
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Execute, Intent, Journal, Reducer, Refused, Retry, Settled, Transaction
from journal.admin import Admin
from journal.cli.postgres import mark_restored
from journal.errors import CompactedCursorError, JournalBusyError
from tests.support.cli import json_logger
from tests.support.races import Races
from tests.support.stubs import Boom, Clock, Stub, raising, unused
from tests.support.threads import TIMEOUT_SECONDS, wait_until

BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}
DAY = timedelta(days=1)
DAY_NS = 86_400 * 10**9
SHIPPED = ["charge", "ship"]
REFUNDED = ["charge", "refund"]
HISTORY = Reducer(initial=list, apply=lambda events, event: [*events, event], type=list[str], prefix="stock")

Item = Intent | Execute


class SoldOut(Refused):
    pass


def reserve(tx: Transaction, order: str) -> None:
    if tx.load("stock")[-1:] == ["sold out"]:
        raise SoldOut("no seats left at https://shop:hunter2@example.com/")
    tx.append("stock", f"reserved for {order}")


def note(tx: Transaction, stream: str, text: str) -> None:
    tx.append(stream, text)


def fail(tx: Transaction) -> None:
    tx.append("stock", "half done")
    raise Boom("a bug")


def refuse(_tx: Transaction) -> None:
    raise Refused("too late")


class Shop:
    """Charges for an order and reserves a seat. It then ships the order, or refunds it if that was refused."""

    def __init__(self, j: Journal) -> None:
        self.j = j
        self.sent: list[str] = []
        self.refusals: list[Refused] = []
        self.has_handler = True
        j.append("order-1", "placed", op_id="place")

    @property
    def admin(self) -> Admin:
        return self.j.admin

    @property
    def stock(self) -> list[str]:
        return [event.data for event in self.j.read("stock")]

    def set_stock(self, text: str) -> None:
        self.j.append("stock", text, op_id=text)

    def step(self, event: Committed, action: str) -> Intent:
        return Intent(event.effect_key(action), lambda: self.sent.append(action), idempotent="forever")

    def intents(self, event: Committed) -> Iterator[Item]:
        def refund(error: Refused) -> list[Intent]:
            self.refusals.append(error)
            return [self.step(event, "refund")]

        if event.data == "placed":
            yield self.step(event, "charge")
            yield Execute(reserve, event.stream, name="reserve", on_refused=refund if self.has_handler else None)
            yield self.step(event, "ship")

    def recover(self, cursor: int | str = "orders", **options: Any) -> Settled:
        return self.j.recover(cursor, intents=self.intents, **options)

    def run(self, *items: Any, cursor: int | str = "orders", **options: Any) -> Settled:
        """Recover with other steps for the order."""
        return self.j.recover(cursor, intents=lambda event: list(items) if event.data == "placed" else [], **options)


@pytest.fixture
def shop(open_journal: Callable[..., Journal]) -> Shop:
    return Shop(open_journal(state=HISTORY))


def error_of(settled: Settled) -> BaseException | None:
    assert settled.stopped is not None
    assert (settled.stopped.reason, settled.stopped.key) == ("failed", None)
    return settled.stopped.error


# Running and replaying


@pytest.mark.parametrize("collect", [iter, list])
def test_command_runs_in_its_turn(shop: Shop, collect: Callable[..., Any]) -> None:
    stock_at_each_step = []

    def step(event: Committed, action: str) -> Intent:
        return Intent(event.effect_key(action), lambda: stock_at_each_step.append(shop.stock), idempotent=False)

    shop.step = step

    settled = shop.j.recover("orders", intents=lambda event: collect(shop.intents(event)))

    assert (settled.stopped, settled.ran) == (None, 3)
    assert stock_at_each_step == [[], ["reserved for order-1"]]
    assert [record.key[-1] for record in shop.j.effects()] == ["charge", "ship"]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_continues_with_the_events_of_a_command(shop: Shop, concurrency: int) -> None:
    def intents(event: Committed) -> list[Item]:
        if event.data == "placed":
            return [Execute(note, event.stream, "paid", name="paid")]
        return [shop.step(event, "ship")]

    with shop.j.consumer("orders", intents=intents, start="beginning", concurrency=concurrency):
        wait_until(lambda: shop.sent)

    assert shop.sent == ["ship"]


def test_async_generator_can_yield_a_command(tmp_path: Path) -> None:
    async def intents(event: Committed) -> AsyncIterator[Item]:
        async def apologize(error: Refused) -> list[Item]:
            return [Execute(note, "log", str(error), name="apologize")]

        yield Execute(reserve, event.stream, name="reserve")
        yield Execute(refuse, name="confirm", on_refused=apologize)

    async def main() -> list[str]:
        async with journal.open_async(tmp_path / "journal", create=True, state=HISTORY) as j:
            await j.append("order-1", "placed", op_id="place")
            await j.recover("orders", intents=intents)
            return [event.data async for event in j.read()]

    assert asyncio.run(main()) == ["placed", "reserved for order-1", "too late"]


def test_ids_do_not_grow_along_a_chain_of_commands(shop: Shop) -> None:
    name = "hop" * 100
    for _ in range(12):
        shop.j.recover("orders", intents=lambda event: [Execute(note, event.stream, "hop", name=name)])

    ids = [event.op_id for event in shop.j.read("order-1")][1:]
    assert len(set(ids)) == 12
    assert {(op_id[:65], len(op_id)) for op_id in ids} == {(f"{name[:64]}@", 97)}


def test_key_never_changes(shop: Shop) -> None:
    shop.recover()

    assert [event.op_id for event in shop.j.read("stock")] == ["reserve@44369211371eb761cde9486d468635c3"]


@pytest.mark.parametrize("cursor", [0, "orders"])
def test_replay_stores_nothing_after_a_rename_and_a_new_argument(shop: Shop, cursor: int | str) -> None:
    shop.run(Execute(reserve, "order-1", name="reserve"))
    shop.j.save_cursor("orders", 0)

    settled = shop.run(Execute(note, "stock", "reserved again", name="reserve", actor="bob"), cursor=cursor)

    assert (settled.stopped, settled.reused, shop.stock) == (None, 1, ["reserved for order-1"])


def test_equal_commands_with_one_name_raise_until_the_second_name_changes(shop: Shop) -> None:
    def lines(*names: str) -> Callable[[Committed], Iterator[Execute]]:
        return lambda event: (Execute(note, "stock", "a", name=name) for name in names if event.data == "placed")

    with pytest.raises(ValueError, match="change only its repeats"):
        shop.j.recover("orders", intents=lines("note", "note"))

    assert shop.j.recover("orders", intents=lines("note", "note 2")).stopped is None
    assert shop.stock == ["a", "a"]


def test_handler_may_repeat_an_earlier_command_only_exactly(shop: Shop) -> None:
    def order(text: str) -> list[Execute]:
        again = Execute(note, "stock", text, name="note")
        return [Execute(note, "stock", "a", name="note"), Execute(refuse, name="pay", on_refused=lambda _: [again])]

    with pytest.raises(ValueError, match="two commands of this event"):
        shop.run(*order("b"))

    assert (shop.run(*order("a")).stopped, shop.stock) == (None, ["a"])


def test_consumers_share_a_name_only_for_an_identical_command(shop: Shop) -> None:
    shop.run(Execute(note, "stock", "a", name="note"))

    identical = shop.run(Execute(note, "stock", "a", name="note"), cursor="mails", start="beginning")
    different = shop.run(Execute(note, "stock", "b", name="note"), cursor="texts", start="beginning")

    assert (identical.stopped, shop.stock) == (None, ["a"])
    assert "consumer 'orders' has run another command named 'note'" in str(error_of(different))


def test_commands_of_two_modules_are_different_although_their_names_are_equal(shop: Shop) -> None:
    def other_note(tx: Transaction, stream: str, text: str) -> None:
        tx.append(stream, text.upper())

    other_note.__module__, other_note.__qualname__ = "shipping", "note"
    ours, theirs = (Execute(command, "stock", "a", name="note") for command in (note, other_note))

    with pytest.raises(ValueError, match="two commands of this event"):
        shop.run(ours, Execute(refuse, name="pay", on_refused=lambda _: [theirs]))

    assert "has run another command" in str(error_of(shop.run(theirs, cursor="mails", start="beginning")))


def test_events_inherit_only_the_trace(j: Journal) -> None:
    trace = {"correlation_id": "c-1", "traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
    j.append("order-1", "placed", op_id="place", actor="ann", metadata={**trace, "ip": "192.0.2.1"})

    j.recover(
        0, intents=lambda _: [Execute(note, "log", "a", name="a"), Execute(note, "log", "b", name="b", actor="x")]
    )

    assert [(event.actor, dict(event.metadata)) for event in j.read("log")] == [("", trace), ("x", trace)]


def test_on_unresolved_can_stop_before_a_command(shop: Shop) -> None:
    policy = Stub("retry", "skip")

    stop = shop.recover(on_unresolved=policy).stopped

    assert stop is not None
    assert (stop.reason, shop.stock) == ("skipped", [])
    assert policy.calls[1][0].key == ("order-1", 1, "place", "journal.command", "reserve")


async def async_command(_tx: Transaction) -> None:
    pass


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "item, error, message",
    [
        (Execute(lambda _tx: None, name="a"), TypeError, "module-level function"),
        (Execute(async_command, name="a"), TypeError, "plain def"),
        (Execute(note, "log", object(), name="a"), TypeError, "serializable"),
        (Execute(note, "log", name="a"), TypeError, "missing a required argument: 'text'"),
        (Execute(refuse, name=""), ValueError, "name of an Execute must not be empty"),
        (Execute(refuse, name=7), TypeError, "name of an Execute must be a str"),
        (Execute(refuse, name="a", on_refused=[]), TypeError, "on_refused must be a function"),
        (Execute(refuse, name="note"), ValueError, "two commands of this event have the name 'note'"),
    ],
)
def test_mistake_in_a_list_raises_before_anything_runs(
    shop: Shop, item: Execute, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        shop.run(Execute(note, "log", "a", name="note"), item, cursor=0)

    assert shop.j.head() == 1


# Errors and refusals


def test_exception_stores_nothing_and_the_event_is_retried(shop: Shop) -> None:
    ship = Stub("shipped")

    settled = shop.run(Execute(fail, name="reserve", on_refused=unused()), Intent("ship", ship, idempotent=False))

    assert (type(error_of(settled)), shop.stock, ship.count) == (Boom, [], 0)
    assert shop.admin.status().cursors[0].error == "Boom: a bug"
    assert (shop.recover().stopped, shop.stock) == (None, ["reserved for order-1"])


def test_outage_of_the_journal_is_not_a_failure_of_the_command(shop: Shop, races: Races) -> None:
    j = sync_shop(shop).j

    def intents(_: Committed) -> Iterator[Item]:
        races.before_commit(j, raising(JournalBusyError(j.path, pid=None)))
        yield Execute(note, "log", "a", name="note")

    with pytest.raises(JournalBusyError):
        j.recover(0, intents=intents)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_deploying_a_handler_unblocks_a_refused_command(shop: Shop, concurrency: int) -> None:
    shop.set_stock("sold out")
    shop.has_handler = False
    assert isinstance(error_of(shop.recover()), SoldOut)
    shop.has_handler = True

    retry = Retry(initial=0.001, maximum=0.02)
    with shop.j.consumer("orders", intents=shop.intents, concurrency=concurrency, retry=retry):
        shop.j.wait_for_cursor("orders", 2, timeout=TIMEOUT_SECONDS)

    assert shop.sent == REFUNDED


@pytest.fixture
def refunded(shop: Shop) -> Shop:
    """Return a shop that has refunded its order, and has seats again."""
    shop.set_stock("sold out")
    assert shop.recover().stopped is None
    shop.set_stock("restocked")
    return shop


def test_replay_does_not_ship_an_order_that_was_refunded(refunded: Shop) -> None:
    assert refunded.recover(0).stopped is None

    assert (refunded.sent, refunded.stock) == (REFUNDED, ["sold out", "restocked"])
    first, second = refunded.refusals
    assert (type(first), type(second), str(first)) == (Refused, Refused, str(second))
    assert str(first).startswith("no seats left")
    assert "hunter2" not in str(first)


def test_replay_stops_if_the_handler_was_removed(refunded: Shop) -> None:
    refunded.has_handler = False

    assert "no longer has its on_refused" in str(error_of(refunded.recover(0)))

    assert refunded.sent == REFUNDED


def test_removed_handler_is_reported_instead_of_its_unfinished_effect(shop: Shop) -> None:
    refund = Intent("refund", Stub(TimeoutError()), idempotent=False)
    shop.run(Execute(refuse, name="confirm", on_refused=lambda _: [refund]))

    assert "no longer has its on_refused" in str(error_of(shop.run(Execute(refuse, name="confirm"))))


def test_handler_cannot_repeat_the_refused_command(shop: Shop) -> None:
    with pytest.raises(ValueError, match="on_refused returned the key"):
        shop.run(Execute(refuse, name="confirm", on_refused=lambda _: [Execute(refuse, name="confirm")]))


def erase(shop: Shop, _clock: Clock) -> None:
    shop.admin.erase_effect(("order-1", 1, "place", "journal.refusal", "reserve"), **BY)


def prune(shop: Shop, clock: Clock) -> None:
    shop.recover()
    clock.advance(DAY_NS)
    assert shop.j.store.prune_effects(older_than=timedelta(0)) == 3


@pytest.mark.parametrize("delete", [erase, prune])
def test_refusal_stays_final_without_its_text(
    refunded: Shop, clock: Clock, delete: Callable[[Shop, Clock], None]
) -> None:
    delete(refunded, clock)

    assert refunded.recover(0).stopped is None

    assert (refunded.sent, str(refunded.refusals[-1])) == (REFUNDED, "the reason is no longer stored")


def test_success_stays_final_after_pruning(shop: Shop, clock: Clock) -> None:
    shop.recover()
    shop.set_stock("sold out")
    shop.recover()
    clock.advance(DAY_NS)
    assert shop.j.store.prune_effects(older_than=timedelta(0)) == 4

    assert (shop.recover(0).stopped, shop.sent) == (None, SHIPPED)


@pytest.mark.parametrize("forgets", [False, True])
def test_text_of_a_refusal_is_deleted_with_its_event(refunded: Shop, clock: Clock, forgets: bool) -> None:
    refunded.recover()
    assert "no seats left" in str(list(refunded.j.store.log()))

    if forgets:
        clock.advance(2 * DAY_NS)
        refunded.j.store.forget_events("order-", older_than=DAY)
    else:
        refunded.admin.erase_stream("order-1", **BY)

    assert "no seats left" not in str(list(refunded.j.store.log()))
    assert list(refunded.j.store.verify()) == []


def test_new_event_with_a_forgotten_id_runs_its_command(j: Journal, clock: Clock) -> None:
    def intents(event: Committed) -> list[Execute]:
        return [Execute(note, f"log-{event.data}", "seen", name="note")] if event.stream == "hooks" else []

    for year in (2026, 2027):
        j.append("hooks", year, op_id="renewal")
        j.recover("hooks", intents=intents)
        j.recover("hooks", intents=intents)
        clock.advance(2 * DAY_NS)
        assert j.store.forget_events("hooks", older_than=DAY).events == 1

    assert [event.stream for event in j.read("log-2027")] == ["log-2027"]
    assert list(j.store.verify()) == []


# Races


def sync_shop(shop: Shop) -> Shop:
    shop.j = getattr(shop.j, "sync", shop.j)
    return shop


@pytest.mark.parametrize("winner", [SHIPPED, REFUNDED])
def test_order_is_either_shipped_or_refunded_if_two_workers_race(shop: Shop, races: Races, winner: list[str]) -> None:
    def other_worker() -> None:
        shop.set_stock("restocked" if winner == SHIPPED else "sold out")
        shop.recover(0)
        shop.set_stock("restocked again")

    def intents(event: Committed) -> Iterator[Item]:
        for item in shop.intents(event):
            if isinstance(item, Execute):
                races.before_commit(shop.j, other_worker)
            yield item

    if winner == SHIPPED:
        shop.set_stock("sold out")

    assert sync_shop(shop).j.recover(0, intents=intents).stopped is None

    assert shop.sent == winner
    assert shop.stock.count("reserved for order-1") == (winner == SHIPPED)


@pytest.mark.parametrize("stock", ["restocked", "sold out"])
def test_command_stores_nothing_if_its_event_is_parked_meanwhile(shop: Shop, stock: str) -> None:
    def intents(event: Committed) -> Iterator[Item]:
        if event.data == "placed":
            shop.admin.park_event("orders", 1, **BY)
            yield Execute(reserve, event.stream, name="reserve", on_refused=unused())

    shop.set_stock(stock)
    shop.run(Execute(fail, name="reserve"))
    head = shop.j.head()

    assert shop.j.recover("orders", intents=intents).stopped is None

    assert shop.j.head() == head


def test_command_stores_nothing_if_its_event_is_forgotten_meanwhile(shop: Shop, clock: Clock) -> None:
    def intents(event: Committed) -> Iterator[Item]:
        assert shop.j.store.forget_events("order-", older_than=DAY).events == 1
        yield Execute(reserve, event.stream, name="reserve")

    shop.run()
    clock.advance(2 * DAY_NS)

    with pytest.raises(CompactedCursorError):
        shop.j.recover(0, intents=intents)

    assert shop.stock == []


# After a restore


class RestoredShop(Shop):
    """A shop that moves to the store under test when it is restored."""

    def __init__(self, open_journal: Callable[..., Journal], folder: Path, path: Any) -> None:
        self.log = folder / "old.log"
        self._backup = folder / "backup"
        self._open_journal = open_journal
        self._path = path
        super().__init__(open_journal(folder / "live", state=HISTORY, logger=json_logger(self.log)))

    def back_up(self) -> None:
        self.j.store.backup(self._backup)

    def restore(self) -> None:
        journal.restore(self._backup, self._path)
        self.j = self._open_journal(state=HISTORY)
        self.sent.clear()

    def confirm(self) -> None:
        self.j.admin.confirm_restored(logs=[self.log], actor="ann", reason="restored")


@pytest.fixture
def restored(open_journal: Callable[..., Journal], tmp_path: Path, path: Any) -> RestoredShop:
    return RestoredShop(open_journal, tmp_path, path)


def test_lost_success_waits_for_the_confirmation_and_gets_the_same_ids(restored: RestoredShop) -> None:
    command = Execute(reserve, "order-1", name="reserve")
    restored.back_up()
    restored.run(command)
    (original,) = restored.j.read("stock")
    restored.restore()

    stop = restored.run(command).stopped
    assert stop is not None
    assert (stop.reason, restored.stock) == ("unresolved", [])
    restored.confirm()

    assert restored.run(command).stopped is None
    assert [event.op_id for event in restored.j.read("stock")] == [original.op_id]


@pytest.mark.parametrize("digest_field", ["content_digest", "masked"])
def test_lost_refusal_is_stored_again_without_asking_the_command(restored: RestoredShop, digest_field: str) -> None:
    apology = Execute(note, "log", "sorry", name="apologize")
    command = Execute(reserve, "order-1", name="reserve", on_refused=lambda _: [apology])
    restored.back_up()
    restored.set_stock("sold out")
    restored.run(command)
    restored.log.write_text(restored.log.read_text().replace("content_digest", digest_field))
    restored.restore()
    restored.confirm()

    assert restored.run(command).stopped is None

    assert (restored.stock, [event.data for event in restored.j.read("log")]) == ([], ["sorry"])


@pytest.mark.slow
def test_lost_success_that_is_refused_now_stops_instead_of_refunding(restored: RestoredShop) -> None:
    restored.set_stock("sold out")
    restored.back_up()
    restored.set_stock("restocked")
    restored.recover()
    restored.restore()
    restored.confirm()

    assert "stream 'stock' is held after a restore" in str(error_of(restored.recover()))
    restored.j.admin.release(give_up=True, actor="ann", reason="no copy")
    assert "succeeded before the restore" in str(error_of(restored.recover()))

    restored.set_stock("restocked")
    assert (restored.recover().stopped, restored.sent) == (None, SHIPPED)


@pytest.mark.slow
@pytest.mark.parametrize("stock", ["restocked", "sold out"])
def test_command_stores_nothing_if_a_failover_follows_its_check(postgres_url: str, stock: str) -> None:
    def fail_over(intent: Intent, _record: object) -> str:
        if intent.run.__name__ == "reserve":
            mark_restored(postgres_url)
        return "retry"

    with journal.open(postgres_url, create=True, state=HISTORY) as j:
        shop = Shop(j)
        shop.set_stock(stock)

        stop = shop.recover(0, on_unresolved=fail_over).stopped

        assert stop is not None
        assert (stop.reason, shop.stock, shop.refusals) == ("unresolved", [stock], [])


# Effects that run a command themselves


@pytest.mark.parametrize("method", ["execute", "append"])
def test_effect_that_returns_stored_events_records_none(shop: Shop, method: str) -> None:
    run: Callable[[], object] = partial(shop.j.execute, reserve, "order-1", key="reserve-1")
    if method == "append":
        run = partial(shop.j.append, "stock", "reserved for order-1", op_id="reserve-1")

    assert shop.run(Intent("reserve", run, idempotent="forever")).stopped is None

    assert (shop.j.result("reserve"), shop.stock) == (None, ["reserved for order-1"])


def test_permanent_covers_the_refusal_of_a_command(shop: Shop) -> None:
    cancel = Stub("cancelled")
    confirm = Intent(
        "confirm",
        partial(shop.j.execute, refuse, key="confirm-1"),
        idempotent="forever",
        permanent=Refused,
        on_permanent_failure=lambda _: [Intent("cancel", cancel, idempotent="forever")],
    )

    assert (shop.run(confirm).stopped, cancel.count) == (None, 1)


def test_permanent_does_not_cover_a_refusal_inside_a_nested_effect(shop: Shop) -> None:
    inner = partial(shop.j.run_effect, "inner", partial(shop.j.execute, refuse, key="confirm-1"))

    settled = shop.run(Intent("outer", inner, idempotent="forever", permanent=Refused))

    assert (settled.stopped is None, settled.failed_permanently) == (False, 0)


def test_command_waits_for_a_due_timer_that_its_process_may_not_fire(
    open_journal: Callable[..., Journal], clock: Clock
) -> None:
    open_service = partial(open_journal, state=HISTORY, validate=lambda _event, _state: None)
    with open_service() as service:
        service.schedule("stock", "sold out", op_id="closing", after=DAY)
    clock.advance(2 * DAY_NS)
    shop = Shop(open_journal(state=HISTORY))

    error = error_of(shop.recover())

    assert isinstance(error, JournalBusyError)
    assert (error.stream, shop.sent) == ("stock", ["charge"])
    shop.j.close()
    with open_service() as service:
        service.admin.fire_timers()
    shop.j = open_journal(state=HISTORY)
    assert (shop.recover().stopped, shop.sent) == (None, REFUNDED)


# Calling `execute` where a replay would call it again


def test_intents_cannot_execute_a_command_and_act_on_its_refusal(shop: Shop) -> None:
    def intents(event: Committed) -> Iterator[Intent]:
        yield shop.step(event, "charge")
        try:
            shop.j.execute(reserve, event.stream, key="reserve-1")
        except Refused:
            yield shop.step(event, "refund")
        else:
            yield shop.step(event, "ship")

    shop.set_stock("sold out")

    with pytest.raises(RuntimeError, match=r"Yield or return Execute\("):
        shop.j.recover("orders", intents=intents, stream="order-1")

    assert (shop.sent, shop.stock) == (["charge"], ["sold out"])


@pytest.mark.parametrize("place", ["intents", "on_permanent_failure", "on_refused", "give_up_if"])
def test_function_that_chooses_an_events_effects_cannot_execute(shop: Shop, place: str) -> None:
    raised: list[RuntimeError] = []

    def choose(*_: object) -> Any:
        with pytest.raises(RuntimeError, match="intents, a handler or a condition") as error:
            shop.j.execute(reserve, "order-1", key="reserve-1")
        raised.append(error.value)
        return False if place == "give_up_if" else []

    charge = partial(Intent, "charge", raising(Boom("declined")), idempotent=False, permanent=Boom)
    intents: dict[str, Any] = {
        "intents": choose,
        "on_permanent_failure": lambda _: [charge(on_permanent_failure=choose)],
        "on_refused": lambda _: [Execute(refuse, name="confirm", on_refused=choose)],
        "give_up_if": lambda _: [charge(give_up_if=choose)],
    }

    shop.j.recover("orders", intents=intents[place])

    assert raised
    assert shop.stock == []


def test_intents_cannot_execute_through_a_second_handle(postgres_url: str) -> None:
    def intents(event: Committed) -> list[Intent]:
        second.execute(note, "stock", event.stream, key="note-1")
        return []

    with journal.open(postgres_url, create=True) as first, journal.open(postgres_url, create=True) as second:
        first.append("order-1", "placed", op_id="place")

        with pytest.raises(RuntimeError, match="can't be called from intents"):
            first.recover("orders", intents=intents)


def test_steps_lookups_and_other_journals_may_execute_during_recovery(shop: Shop, tmp_path: Path) -> None:
    def write(j: Journal, text: str) -> str:
        j.execute(note, "stock", text, key=text)
        return text

    def intents(event: Committed) -> Iterator[Intent]:
        write(other, "from intents")
        shop.j.step("choice", partial(write, shop.j, "from a step"))
        yield Intent("charge", raising(TimeoutError()), reconcile=partial(write, shop.j, "from a lookup"))

    with journal.open(tmp_path / "other", create=True) as other:
        shop.j.recover("orders", intents=intents, stream="order-1")
        settled = shop.j.recover("orders", intents=intents, stream="order-1")

        assert [event.data for event in other.read("stock")] == ["from intents"]
    assert (settled.stopped, shop.stock) == (None, ["from a step", "from a lookup"])


def test_projection_may_execute(shop: Shop) -> None:
    def project(events: list[Committed]) -> None:
        shop.j.execute(reserve, events[0].stream, key="reserve-1")

    j = Journal(shop.j._handle)  # `shop.j` may be an adapter of the async API.
    with j.projection("stock", apply=project, checkpoint=lambda: 0, stream="order-1", stop_process=False):
        wait_until(lambda: shop.stock == ["reserved for order-1"])


def test_task_that_async_intents_has_started_may_execute_once_intents_has_returned(path: Path) -> None:
    async def serve() -> list[str]:
        has_returned = asyncio.Event()
        tasks: list[asyncio.Task[None]] = []

        async def reserve_later(order: str) -> None:
            await has_returned.wait()
            await j.execute(reserve, order, key="reserve-1")

        async def intents(event: Committed) -> list[Intent]:
            with pytest.raises(RuntimeError, match="can't be called from intents"):
                await j.execute(reserve, event.stream, key="reserve-1")
            tasks.append(asyncio.create_task(reserve_later(event.stream)))
            return []

        async with await journal.open_async(path, create=True, state=HISTORY) as j:
            await j.append("order-1", "placed", op_id="place")
            await j.recover("orders", intents=intents)
            has_returned.set()
            await asyncio.gather(*tasks)
            return [event.data async for event in j.read("stock")]

    assert asyncio.run(serve()) == ["reserved for order-1"]


def test_thread_that_intents_has_started_may_execute_once_intents_has_returned(shop: Shop) -> None:
    contexts: list[contextvars.Context] = []

    def intents(_event: Committed) -> list[Intent]:
        contexts.append(contextvars.copy_context())  # as `asyncio.to_thread` and many pools do
        return []

    shop.j.recover("orders", intents=intents)
    contexts[0].run(lambda: shop.j.execute(reserve, "order-1", key="reserve-1"))

    assert shop.stock == ["reserved for order-1"]
