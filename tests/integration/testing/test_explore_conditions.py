"""`only_if`, which keeps a function of `meanwhile` out of the histories in which it can't happen."""

from functools import partial
from typing import Any

import pytest

from journal import AsyncJournal, Committed, Intent, Journal, Refused
from journal.testing import AsyncWork, Work, explore
from tests.support.stubs import raising


class Courier:
    def __init__(self) -> None:
        self.log: list[str] = []

    def intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("book"), partial(self.log.append, "book"), idempotent="forever")]

    def has_parcel(self) -> bool:
        return "book" in self.log

    def ship(self) -> None:
        self.log.append("ship" if self.has_parcel() else "refuse")
        if not self.has_parcel():
            raise Refused("no parcel is waiting")


def logs_of(*, has_condition: bool) -> set[tuple[str, ...]]:
    logs: set[tuple[str, ...]] = set()

    def scenario(j: Journal, work: Work) -> None:
        courier = Courier()
        only_if = {"it ships": courier.has_parcel} if has_condition else None
        j.append("order-1", "placed", op_id="place")
        work(courier.intents, meanwhile={"it ships": courier.ship}, only_if=only_if)
        logs.add(tuple(courier.log))

    explore(scenario)
    return logs


def test_condition_removes_only_the_histories_in_which_it_is_false() -> None:
    all_logs = logs_of(has_condition=False)
    refused = {log for log in all_logs if "refuse" in log}

    assert refused
    assert logs_of(has_condition=True) == all_logs - refused


def test_condition_of_an_async_scenario_may_await_the_journal() -> None:
    logs: set[tuple[str, ...]] = set()

    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        async def has_started() -> bool:
            return await j.get_effect("book") is not None

        log: list[str] = []
        booking = Intent("book", partial(log.append, "book"), idempotent="forever")
        await j.append("order-1", "placed", op_id="place")
        meanwhile = {"it ships": partial(log.append, "ship")}
        await work(lambda _: [booking], meanwhile=meanwhile, only_if={"it ships": has_started})
        logs.add(tuple(log))

    explore(scenario, surprises=1)

    assert ("book", "ship") in logs
    assert ("ship", "book") not in logs


def test_condition_only_has_to_be_true_in_one_call_of_work_in_one_history() -> None:
    def scenario(j: Journal, work: Work) -> None:
        courier = Courier()
        is_booked_twice = {"it ships": lambda: courier.log == ["book", "book"]}
        run = partial(work, courier.intents, meanwhile={"it ships": courier.ship}, only_if=is_booked_twice)
        run()
        j.append("order-1", "placed", op_id="place")
        run()

    explore(scenario)
    with pytest.raises(ValueError, match=r"never true.*allow more surprises"):
        explore(scenario, surprises=1)


@pytest.mark.parametrize("has_event", [True, False])
@pytest.mark.parametrize(
    "only_if, error, advice",
    [
        ({"it ships": lambda: False}, ValueError, r"condition of \['it ships'\] in `only_if` was never true"),
        ({"it ships": raising(KeyError("id"))}, AssertionError, "of 'it ships' in `only_if` raises KeyError"),
        ({"it ships": raising(Refused())}, AssertionError, "of 'it ships' in `only_if` raises Refused"),
        ({"it ships": False}, TypeError, "only_if must map descriptions to functions"),
        (lambda: True, TypeError, "only_if must map descriptions to functions"),
        ({"it shpis": lambda: True}, TypeError, r"only_if has \['it shpis'\], but meanwhile only has \['it ships'\]"),
    ],
)
def test_wrong_condition_gets_advice(only_if: Any, error: type[Exception], advice: str, has_event: bool) -> None:
    def scenario(j: Journal, work: Work) -> None:
        courier = Courier()
        if has_event:
            j.append("order-1", "placed", op_id="place")
        work(courier.intents, meanwhile={"it ships": courier.ship}, only_if=only_if)

    with pytest.raises(error, match=advice):
        explore(scenario, surprises=1)


def test_condition_that_raises_during_an_effect_is_not_taken_for_its_failure() -> None:
    def scenario(j: Journal, work: Work) -> None:
        def is_possible() -> bool:
            if errors:
                raise errors.pop()
            return True

        errors: list[Exception] = []
        mail = Intent("mail", partial(errors.append, TimeoutError()), idempotent=False, on_uncertain="continue")
        j.append("order-1", "placed", op_id="place")
        work(lambda _: [mail], meanwhile={"it ships": list}, only_if={"it ships": is_possible})

    with pytest.raises(AssertionError, match="in `only_if` raises TimeoutError"):
        explore(scenario, surprises=1)
