"""The shop's commands. Each request is plain data, which both the journal and the model of the timers can apply.

An event is a string that starts with its kind, such as "expired request-7".
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

import msgspec

from journal import Reducer, Refused, Transaction
from tests.faults.simulation.processes import current_call

ENDINGS: Final = ("cancelled", "lapsed")


class Schedule(NamedTuple):
    """Sets a timer. `seconds` counts from the command's `now` if `is_relative`, and otherwise from the Unix epoch."""

    stream: str
    name: str | None
    event: str
    seconds: int
    is_relative: bool = False

    @property
    def options(self) -> dict[str, Any]:
        """The keyword arguments of `schedule`."""
        if self.is_relative:
            return {"name": self.name, "after": timedelta(seconds=self.seconds)}
        return {"name": self.name, "at": datetime.fromtimestamp(self.seconds, UTC)}


class Cancel(NamedTuple):
    """Cancels the timer with a name, or all the timers of a stream."""

    stream: str
    name: str | None


class Append(NamedTuple):
    """Appends an event."""

    stream: str
    event: str


class Load(NamedTuple):
    """Only reads a stream's state."""

    stream: str


Action = Schedule | Cancel | Append | Load


class Request(NamedTuple):
    """A command. If `is_direct`, its single action is a call of `Journal.schedule` or `Journal.cancel_timers`."""

    key: str
    actions: list[Action]
    is_direct: bool = False

    def send(self, j: Any) -> Any:
        """Call a `Journal` or an `AsyncJournal`."""
        match self.actions:
            case [Schedule() as action] if self.is_direct:
                return j.schedule(action.stream, action.event, op_id=self.key, **action.options)
            case [Cancel(stream, name)] if self.is_direct:
                return j.cancel_timers(stream, name, op_id=self.key)
        return j.execute(perform, self.key, key=self.key)


def perform(tx: Transaction, key: str) -> None:
    """Run the actions of a request, and tell the simulation when this run began."""
    process = current_call.get().process
    sim: Any = process.sim
    for action in sim.requests[key].actions:
        match action:
            case Schedule():
                tx.schedule(action.stream, action.event, **action.options)
            case Cancel():
                tx.cancel_timers(action.stream, action.name)
            case Append():
                tx.append(action.stream, action.event)
            case Load():
                tx.load(action.stream)
        sim.may_raise()
    sim.command_times[process, key] = int(tx.now.timestamp())


def kind_of(event: str) -> str:
    """Return the first word of an event."""
    return event.partition(" ")[0]


def subject_of(event: str) -> str:
    """Return the ID that follows an event's kind. For "cancelled" and "lapsed", it's that of the event that ends."""
    return event.partition(" ")[2]


class Order(msgspec.Struct, frozen=True):
    """The state of a stream. `ended` has the IDs of the events that were cancelled or have lapsed, and only grows."""

    status: str = ""
    ended: tuple[str, ...] = ()


def _apply(order: Order, event: str) -> Order:
    kind = kind_of(event)
    if kind == "paid" and order.status == "expired":
        raise Refused("the order has expired")
    if kind in ("placed", "paid", "expired"):
        return Order(kind, order.ended)
    if kind in ENDINGS:
        return Order(order.status, (*order.ended, subject_of(event)))
    return order


ORDER: Final = Reducer(Order, _apply, Order)
