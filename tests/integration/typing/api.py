"""Usage examples that mypy and pyright check. This file is never run.

`assert_type` checks inference. Invalid calls have a `type: ignore` comment, which is an error if it is unnecessary.
"""

import sqlite3
from collections.abc import Callable
from datetime import timedelta
from typing import Any, assert_never, assert_type

import msgspec

import journal
from journal import Accepted, AsyncJournal, Journal, Uncertain, current_attempt
from journal.contrib import sql
from journal.values import EffectRecord


class Receipt(msgspec.Struct, frozen=True):
    number: str


def find() -> str | None:
    return None if current_attempt().signal.cancelled else "receipt-7"


def charge() -> str:
    return "receipt-7"


def charge_of(order: int) -> dict[str, str]:
    return {"number": str(order)}


async def find_async() -> Receipt | None:
    return None if await current_attempt().signal.wait(1) else Receipt("7")


async def charge_async() -> Receipt:
    return Receipt("7")


def infer_outcomes(j: Journal) -> None:
    assert_type(j.effect("charge-7", run=charge, reconcile=find), Accepted[str] | Uncertain)
    assert_type(
        j.effect("charge-7", run=lambda: {"number": "7"}, reconcile=find, returns=Receipt),
        Accepted[Receipt] | Uncertain,
    )
    assert_type(
        j.effect("charge-7", run=lambda: ["7"], reconcile=find, returns=list[str]), Accepted[list[str]] | Uncertain
    )
    # A union does not match type[T], so the proof is Any.
    assert_type(j.effect("charge-7", run=charge, reconcile=find, returns=str | int), Accepted[Any] | Uncertain)


def infer_append(j: Journal) -> None:
    committed = j.append("orders", {"order": 7}, op_id="order-7")
    assert_type(committed.repeated, bool)
    assert_type(
        j.effect(committed.effect_key("charge"), run=charge, reconcile=find),
        Accepted[str] | Uncertain,
    )


def match_exhaustively(outcome: Accepted[Receipt] | Uncertain) -> str:
    match outcome:
        case Accepted(proof):
            return assert_type(proof, Receipt).number
        case Uncertain():
            return "uncertain"
        case _:
            assert_never(outcome)


def infer_results(j: Journal) -> None:
    assert_type(j.run_effect("mail-7", charge), str)
    assert_type(j.run_effect("mail-7", charge, idempotent=timedelta(hours=23), permanent=KeyError), str)
    assert_type(j.run_effect("mail-7", charge, idempotent="forever", not_performed=(KeyError, OSError)), str)
    assert_type(j.run_effect("mail-7", lambda: {"number": "7"}, returns=Receipt), Receipt)
    assert_type(j.run_effect("mail-7", charge, retry_failed=lambda record: record.attempts < 3), str)
    assert_type(j.result("charge-7", returns=Receipt), Receipt)
    assert_type(j.result("charge-7", returns=list[Receipt]), list[Receipt])
    assert_type(j.step("plan-7", lambda: 7), int)
    assert_type(j.step("plan-7", lambda: "7", returns=int), int)


async def infer_when_awaited(a: AsyncJournal) -> None:
    assert_type(await a.effect("charge-7", run=charge_async, reconcile=find_async), Accepted[Receipt] | Uncertain)
    assert_type(await a.effect("charge-7", run=charge, reconcile=find), Accepted[str] | Uncertain)
    assert_type(await a.effect("charge-7", run=charge, reconcile=find, returns=Receipt), Accepted[Receipt] | Uncertain)
    assert_type(await a.run_effect("mail-7", charge_async), Receipt)
    assert_type(await a.run_effect("mail-7", charge), str)
    assert_type(await a.run_effect("mail-7", charge, returns=Receipt), Receipt)
    assert_type(await a.step("plan-7", charge_async), Receipt)
    assert_type(await a.step("plan-7", charge), str)
    assert_type(await a.result("charge-7", returns=Receipt), Receipt)
    assert_type(await a.get_effect("plan-7"), EffectRecord | None)


class Voided(msgspec.Struct):
    reason: str


class Till(msgspec.Struct):
    receipts: int = 0


def count_receipt(till: Till, event: Receipt) -> Till:
    return Till(till.receipts + 1)


tills = journal.Reducer(initial=Till, apply=count_receipt, type=Till, prefix="till:", events=Receipt)


async def infer_states(j: Journal, a: AsyncJournal, plain: journal.Reducer) -> None:
    counts = journal.Reducer[int](initial=int, apply=lambda count, _: count + 1, type=int)
    untyped = journal.Reducer(initial=list, apply=lambda events, event: [*events, event], type=list[str])
    latest = journal.Reducer(initial=lambda: None, apply=count_receipt, type=Till | None)
    merged = journal.Reducer(initial=dict, apply=lambda state, event: state | event, type=dict)
    nested = journal.Reducer(initial=lambda: {"ids": []}, apply=lambda state, _: {"ids": state["ids"]}, type=dict)
    reducers = [tills, counts]
    journal.open("tills.journal", state=reducers)
    journal.open_async("tills.journal", state=[untyped, merged, nested])
    await infer_states(j, a, tills)

    assert_type(j.load(tills.stream("7")).state, Till)
    assert_type(j.load(tills.stream("7"), before=3).state, Till)
    assert_type((await a.load(tills.stream("7"))).state, Till)
    assert_type(j.load(counts.stream("7")).state, int)
    assert_type(j.load(latest.stream("7")).state, Till | None)
    assert_type(j.load(plain.stream("7")).state, Any)
    assert_type(j.load("till:7").state, Any)
    _ = j.load(tills.stream("7")).state.receipt  # type: ignore[attr-defined]  # misspelled field


async def infer_events(j: Journal, a: AsyncJournal) -> None:
    assert_type(next(j.read()).data, Any)
    assert_type(next(j.read(types=Receipt)).data, Receipt)
    assert_type((await anext(a.read(types=Receipt))).data, Receipt)
    assert_type(next(j.read(types=Receipt | Voided)).data, Receipt | Voided)
    assert_type((await anext(a.read(types=Receipt | Voided))).data, Receipt | Voided)
    assert_type(next(j.read(types=(Receipt, Voided))).data, Any)
    assert_type(next(j.read(types=None)).data, Any)
    _ = next(j.read(types=Receipt)).data.numbers  # type: ignore[attr-defined]  # misspelled field


by_number = journal.Tag("number", Receipt, lambda event: event.number)


async def infer_tagged_events(j: Journal, a: AsyncJournal, tx: journal.Transaction, plain: journal.Tag) -> None:
    either = journal.Tag("kind", Receipt | Voided, lambda event: type(event).__name__)
    journal.Tag("number", Receipt, lambda event: event.numbers)  # type: ignore[attr-defined]  # misspelled field
    assert_type(journal.Tag("kind", (Receipt, Voided), lambda event: event.number), journal.Tag[Any])
    journal.open("tills.journal", tags=[by_number, either, plain])

    assert_type(next(j.read(by_number("7"))).data, Receipt)
    assert_type(next(j.read(either("7"), limit=1, backwards=True)).data, Receipt | Voided)
    assert_type(next(j.read(either("7"), types=Voided)).data, Voided)
    assert_type((await anext(a.read(either("7")))).data, Receipt | Voided)
    assert_type(tx.read(by_number("7"))[0].data, Receipt)
    assert_type(tx.read(either("7"))[0].data, Receipt | Voided)
    assert_type(tx.read(plain("7"))[0].data, Any)
    by_number(7)  # type: ignore[arg-type]  # not a str or a UUID
    tx.read("till:7")  # type: ignore[arg-type]  # a stream
    j.append(by_number("7"), Receipt("7"), op_id="7")  # type: ignore[arg-type]  # not a stream


def infer_read_models(j: Journal) -> None:
    def apply(db: sqlite3.Connection, event: journal.Committed[Receipt | Voided]) -> None:
        assert_type(event.data, Receipt | Voided)
        _ = event.operation  # type: ignore[attr-defined]  # only the stored name of the field
        if isinstance(event.data, Receipt):
            db.execute("INSERT INTO receipts VALUES (?)", [assert_type(event.data.number, str)])

    receipts = sql.ReadModel("receipts", lambda: sqlite3.connect("receipts.db"), apply, reset=["DELETE FROM receipts"])
    receipts.rebuild(j)


def infer_envelopes() -> None:
    envelope = journal.Envelope(data=Receipt("7"), sequence=1, op_id="1", actor="", at_ns=0)
    assert_type(envelope.data, Receipt)


def issue(tx: journal.Transaction, till: str, number: int) -> None:
    assert_type(tx.load(tills.stream(till)), Till)
    _ = tx.load(tills.stream(till)).receipt  # type: ignore[attr-defined]  # misspelled field
    tx.append(tills.stream(till), Receipt(str(number)))


async def check_commands(j: Journal, a: AsyncJournal) -> None:
    j.execute(issue, "7", 1, key="1")
    await a.execute(issue, "7", 1, key="1")
    j.execute(issue, "7", "1", key="1")  # type: ignore[arg-type]  # the number is not an int
    await a.execute(issue, "7", key="1")  # type: ignore[arg-type]  # the number is missing


def invalid_calls(j: Journal, wrong: Callable[[int], str]) -> None:
    j.effect("charge-7", run=wrong, reconcile=find)  # type: ignore[arg-type]  # run takes no arguments
    j.effect("k", run=str, reconcile=charge_of)  # type: ignore[arg-type]  # a lookup gets no argument
    journal.Intent("k", run=str, reconcile=charge_of)  # type: ignore[arg-type]  # a lookup gets no argument
    j.effect(7.5, run=charge, reconcile=find)  # type: ignore[call-overload]  # invalid key type
    j.run_effect("mail-7", charge, idempotant=60)  # type: ignore[call-overload]  # unknown option
    journal.Intent("mail-7", charge, idempotant=60)  # type: ignore[call-arg]  # unknown option
    journal.Intent("mail-7", charge, on_uncertain="accept")  # type: ignore[arg-type]  # unknown policy
    j.run_effect("mail-7", wrong)  # type: ignore[arg-type]  # run takes no arguments
    journal.open("orders.journal", operations=Receipt)  # type: ignore[call-arg]  # misspelled parameter
    journal.open_async("orders.journal", operations=Receipt)  # type: ignore[call-arg]  # misspelled parameter
    journal.open_async("orders.journal", grace="60")  # type: ignore[arg-type]  # not a duration
    journal.open_asnyc("orders.journal")  # type: ignore[attr-defined]  # misspelled name


class Order(msgspec.Struct):
    cents: int


def charge_order(saga: journal.SagaState[Order]) -> str:
    return str(saga.input.cents)


async def refund_order(saga: journal.SagaState[Order], receipt: str) -> None:
    pass


def is_large(order: Order) -> bool:
    return order.cents > 100


def print_receipt(saga: journal.SagaState[Receipt], *_: object) -> None:
    pass


def is_numbered(receipt: Receipt) -> bool:
    return bool(receipt.number)


orders = journal.Saga(
    "order",
    Order,
    [
        journal.Step("charge", charge_order, reconcile=charge_order, undo=journal.Undo(refund_order)),
        journal.Wait("approval", timeout=timedelta(days=1), when=is_large, poll=charge_order),
        journal.Wait("payment", timeout=None),
        journal.Step("ship", lambda saga: saga.input.cents, undo="impossible"),
    ],
    on_done=journal.Step("mail", charge_order),
)


def use_saga(j: Journal) -> None:
    assert_type(orders.run(j, "1", Order(5)), journal.SagaState[Order])
    assert_type(orders.get(j, "1"), journal.SagaState[Order] | None)
    with orders.consumer(j):
        orders.cancel(j, "1")
    orders.start(j, "1", Receipt("7"))  # type: ignore[call-overload]


async def use_saga_async(j: AsyncJournal) -> None:
    assert_type(await orders.run(j, "1", Order(5)), journal.SagaState[Order])
    assert_type(await orders.unfinished(j), list[journal.SagaState[Order]])
    async with orders.consumer(j):
        await orders.answer(j, "1", "approval")


def use_functions_of_another_input() -> None:
    step, undo = journal.Step("print", print_receipt, undo=None), journal.Undo(print_receipt)
    journal.Saga("order", Order, [step])  # type: ignore[misc]
    journal.Saga("order", Order, [journal.Step("print", print_receipt, undo=None)])  # type: ignore[misc]
    journal.Saga("order", Order, [journal.Step("charge", charge_order, undo=undo)])  # type: ignore[misc]
    journal.Saga("order", Order, [journal.Wait("approval", timeout=None, poll=print_receipt)])  # type: ignore[misc]
    journal.Saga("order", Order, [journal.Wait("approval", timeout=None, when=is_numbered)])  # type: ignore[misc]


def pushes(row: journal.Row) -> list[journal.Intent]:
    assert_type((row.id, row.version), tuple[str, str])
    return [journal.Intent(("push", row.id, row.version), charge)]


async def pushes_async(row: journal.Row) -> list[journal.Intent]:
    return pushes(row)


def use_rows(j: Journal, rows: dict[str, Receipt]) -> None:
    report = j.run_rows("crm", rows, intents=pushes, as_of=0.0, on_progress=lambda done, total: print(done / total))
    assert_type(report.left, tuple[journal.LeftRow, ...])
    assert_type(report.exit_status, int)
    assert_type(list(j.preview_rows("crm", rows)), list[str])
    j.run_rows("crm", {417: 1}, intents=pushes)  # type: ignore[dict-item]
    j.run_rows("crm", rows, intents=pushes_async)  # type: ignore[arg-type]


async def use_rows_async(j: AsyncJournal, rows: dict[str, Receipt]) -> None:
    assert_type(await j.run_rows("crm", rows, intents=pushes_async), journal.RowReport)
    assert_type(list(await j.preview_rows("crm", rows)), list[str])
