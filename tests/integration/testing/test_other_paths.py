"""`crash_points` with commands, refusals and effects that give up, which can send an event down another path."""

from functools import partial
from typing import Any

import pytest

import journal
from journal import Committed, Execute, Intent, Journal, NotPerformed, Refused, Transaction
from journal.testing import FakeProvider, crash_points

POINTS_MAX = 24


def confirm(tx: Transaction, order: str) -> None:
    if order == "sold-out" or "expired" in tx.load(order):
        raise Refused("no")
    tx.append(order, "confirmed")


def open_shop(path: str) -> Journal:
    history = journal.Reducer(initial=list, apply=lambda state, event: [*state, event], type=list[str])
    return journal.open(path, grace=0, state=history)


def send(bank: FakeProvider, key: str, **options: Any) -> Intent:
    return Intent(key, partial(bank.deliver, key), **{"reconcile": partial(bank.find, key)} | options)


def fulfil(j: Journal, bank: FakeProvider, event: Committed, **charge_options: Any) -> list[Intent | Execute]:
    order = event.stream
    if event.data != "placed":
        return []
    return [
        send(bank, f"charge {order}", give_up_if=lambda: "cancelled" in j.load(order).state, **charge_options),
        Execute(confirm, order, name="confirm", on_refused=lambda _: [send(bank, f"refund {order}")]),
        send(bank, f"ship {order}"),
    ]


def append(j: Journal, order: str, *events: str) -> None:
    for event in events:
        j.append(order, event, op_id=event)


def test_command_refusal_and_give_up_survive_every_crash() -> None:
    bank = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            append(j, "ann", "placed")
            append(j, "sold-out", "placed")
            append(j, "bob", "placed", "cancelled")
            j.recover("orders", intents=partial(fulfil, j, bank))

    report = crash_points(scenario, bank, points_max=POINTS_MAX)

    assert str(report).endswith("0 duplicated, 0 lost, 0 unsettled, 0 uncertain, 0 overlooked, 0 unreached")
    assert set(bank.deliveries()) == {"charge ann", "ship ann", "charge sold-out", "refund sold-out"}


@pytest.mark.parametrize("later_event", ["cancelled", "expired"])
def test_event_that_overtakes_a_crashed_order_loses_nothing(later_event: str) -> None:
    bank = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            if j.load("ann").state:  # It arrives while the service is down.
                append(j, "ann", later_event)
            append(j, "ann", "placed")
            j.recover("orders", intents=partial(fulfil, j, bank))

    crash_points(scenario, bank, points_max=POINTS_MAX).check()


def test_order_that_runs_before_its_cancellation_only_after_a_crash_is_no_duplicate() -> None:
    bank = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            j.recover("orders", intents=partial(fulfil, j, bank))
            append(j, "bob", "placed", "cancelled")
            append(j, "ann", "placed")
            j.recover("orders", intents=partial(fulfil, j, bank))

    crash_points(scenario, bank, points_max=2 * POINTS_MAX).check()


@pytest.mark.parametrize("options", [{}, {"reconcile": lambda: None, "on_uncertain": "continue"}])
def test_effect_that_gives_up_after_an_injected_fault_is_settled(options: dict[str, Any]) -> None:
    bank = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            intents = partial(fulfil, j, bank, **options)
            if not j.load("ann").state:
                bank.fail_next(TimeoutError if options else NotPerformed, is_done=bool(options))
            append(j, "ann", "placed")
            if "cancelled" not in j.load("ann").state:
                j.recover("orders", intents=intents)
            append(j, "ann", "cancelled")
            j.recover("orders", intents=intents)

    crash_points(scenario, bank, points_max=POINTS_MAX // 2).check()


def test_effect_that_gives_up_although_it_was_delivered_is_reported() -> None:
    bank = FakeProvider()

    def deny() -> None:
        raise NotPerformed("wrong lookup")

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            if j.load("ann").state:
                append(j, "ann", "cancelled")
            append(j, "ann", "placed")
            j.recover("orders", intents=partial(fulfil, j, bank, reconcile=deny))

    report = crash_points(scenario, bank, points_max=POINTS_MAX)

    assert {violation.key for violation in report.unsettled} == {"charge ann"}


def test_refusal_without_a_handler_is_reported_with_its_event() -> None:
    bank = FakeProvider(proves_absence=True)

    def scenario(path: str) -> None:
        with open_shop(path) as j:
            append(j, "sold-out", "placed")
            j.recover("orders", intents=lambda _: [send(bank, "charge"), Execute(confirm, "sold-out", name="confirm")])

    (violation,) = crash_points(scenario, bank, points_max=4).unsettled

    assert (violation.key, violation.number) == (("sold-out", "placed"), 0)
    assert "on_refused" in violation.reason
