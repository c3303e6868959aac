"""A generated application as data, and its Python source."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from msgspec import Struct

from journal import Transaction

HOUR: Final = 3_600
DAY: Final = 24 * HOUR
TICK_SECONDS: Final = 12 * HOUR
FORGET_SECONDS: Final = 3 * DAY
DEBOUNCE_SECONDS: Final = (4, 8)
SCHEDULE: Final = "report"
"""The name of the only scheduled handler."""
READ_MODEL: Final = "positions"


@dataclass
class Order:
    """The value of a job. IDs are unique across handlers, and a child's ID starts with that of its parent."""

    id: str
    customer: str = "ann"
    priority: int = 0


@dataclass
class Pack(Order):
    pass


@dataclass
class Ship(Order):
    pass


@dataclass
class Fulfil(Order):
    pass


TRIGGERS: Final[dict[str, type[Order]]] = {"pack": Pack, "ship": Ship, "fulfil": Fulfil}
"""The type of event for each handler that can be a reaction."""


def place(tx: Transaction, handler: str, order: Order) -> None:
    """Append the event that takes the place of a submission to a reaction."""
    tx.append(f"to-{handler}", TRIGGERS[handler](order.id, order.customer, order.priority))


class Data(Struct, frozen=True, repr_omit_defaults=True):
    """A part of an application. A reduction tries the default of each field."""


class Limit(Data, frozen=True):
    name: str
    concurrency: int = 0
    rate: int = 0
    period: int = 10
    is_by_customer: bool = False


class Callee(Data, frozen=True):
    """An effect or step.

    Attributes:
        seconds: How long a request takes.
        retry_after: The delay with which the provider refuses the first request for the customer "bob".
        is_fragile: Whether it has one attempt, which fails during an outage.
        wordings: If not 0, it has `match=`, and each execution chooses its unmatched argument from this many values.
    """

    name: str
    is_step: bool = False
    limits: tuple[str, ...] = ()
    is_once_per_customer: bool = False
    has_result: bool = False
    seconds: int = 0
    retry_after: int = 0
    is_fragile: bool = False
    wordings: int = 0


class Action(Data, frozen=True):
    """A handler's statement: "call", "command", "sleep", "message", or for a child "submit", "result" or "wait_all"."""

    kind: str
    target: str = ""
    seconds: int = 0


class Handler(Data, frozen=True):
    name: str
    body: tuple[Action, ...] = ()
    limits: tuple[str, ...] = ()
    has_priority: bool = False
    is_ordered: bool = False
    is_debounced: bool = False
    runs_all_missed: bool = False
    forbids_overlap: bool = False
    is_reaction: bool = False


class Event(Data, frozen=True):
    """A call of a method of `World`."""

    method: str
    arguments: tuple[Any, ...] = ()


class Application(Data, frozen=True):
    """The declarations, and the events that happen to them.

    Attributes:
        seed: Decides the order of threads.
        kills: The numbers of the commits before which the worker that makes them is killed and restarted.
    """

    seed: int
    limits: tuple[Limit, ...] = ()
    callees: tuple[Callee, ...] = ()
    handlers: tuple[Handler, ...] = ()
    events: tuple[Event, ...] = ()
    workers: int = 1
    concurrency: int = 1
    retention: int = 0
    is_async: bool = False
    is_idempotent: bool = False
    kills: tuple[int, ...] = ()
    has_read_model: bool = False

    @property
    def reactions(self) -> set[str]:
        return {handler.name for handler in self.handlers if handler.is_reaction}

    @property
    def has_events(self) -> bool:
        return bool(self.reactions) or any(each.kind == "command" for handler in self.handlers for each in handler.body)


def declarations(application: Application) -> str:
    """Return the module that each process runs. It is given `app`, `provider`, `audit`, `chance` and its `release`."""
    parts = ["\n".join(map(_limit, application.limits))]
    parts += [_callee(application, callee) for callee in application.callees]
    parts += [_handler(application, handler) for handler in application.handlers]
    if application.has_read_model:
        decorator = f"app.read_model(audit.connect, reset=stock.RESET, name={READ_MODEL!r})"
        parts.append(f"{READ_MODEL} = {decorator}(stock.apply_event)")
    return "\n\n".join(filter(None, parts)) + "\n"


def script(application: Application) -> str:
    """Return the events as statements."""
    return "".join(f"world.{each.method}({', '.join(map(repr, each.arguments))})\n" for each in application.events)


def _options(**options: object) -> str:
    return ", ".join(f"{name}={value}" for name, value in options.items() if value)


def _uses(names: tuple[str, ...], application: Application, by: str) -> str:
    by_customer = {limit.name for limit in application.limits if limit.is_by_customer}
    uses = [f"{name}.by({by})" if name in by_customer else name for name in names]
    return f"[{', '.join(uses)}]" if uses else ""


def _limit(limit: Limit) -> str:
    options = _options(
        concurrency=limit.concurrency and f"{limit.concurrency} + release.extra",
        rate=limit.rate and f"({limit.rate} + release.extra, {limit.period})",
    )
    return f"{limit.name} = app.limit({limit.name!r}, {options})"


def _syntax(application: Application) -> tuple[str, str, str]:
    return ("async def", "await ", "_async") if application.is_async else ("def", "", "")


def _callee(application: Application, callee: Callee) -> str:
    define, wait, suffix = _syntax(application)
    options = _options(
        once_per=callee.is_once_per_customer and "lambda customer: customer, exclude=['job']",
        limit=_uses(callee.limits, application, "lambda customer: customer"),
        idempotent=application.is_idempotent and not callee.is_step and "'forever'",
        retry=callee.is_fragile and "Retry(attempts=1)",
        match=callee.wordings and ["customer", "job"],
    )
    parameters = "customer: str, job: str"
    if callee.wordings:
        parameters += ", wording: int"
    body = []
    if callee.seconds:
        body.append(f"{wait}provider.work{suffix}({callee.seconds})")
    lines = [
        f"@app.{'step' if callee.is_step else 'effect'}({options})",
        f"{define} {callee.name}({parameters}) -> {'str' if callee.has_result else None}:",
        f"    with provider.request({callee.name!r}, customer, job):",
        *(f"        {line}" for line in body or ["pass"]),
    ]
    if callee.has_result:
        lines.append(f"    return f'{callee.name} for {{customer}}'")
    return "\n".join(lines)


def _handler(application: Application, handler: Handler) -> str:
    define, _, _ = _syntax(application)
    body = ["seen = []"]
    for index, action in enumerate(handler.body):
        body += _action(application, action, f"{action.target or action.kind}.{index}")
    body = [f"    {line}" for line in [*body, "return seen"]]
    if handler.name == SCHEDULE:
        options = _options(
            limit=_uses(handler.limits, application, "lambda at: 'ann'"),
            missed=handler.runs_all_missed and "'all'",
            overlap=handler.forbids_overlap and "False",
        )
        lines = [
            f"@app.schedule('0 */12 * * *', {options})",
            f"{define} {handler.name}(at: datetime) -> list:",
            "    order = Order(f'{at:%Y-%m-%dT%H:%M:%SZ}')",
        ]
        return "\n    ".join(["if release.has_schedule:", *lines, *body])
    parameter, get = "order: Order", "lambda order: order"
    if handler.is_reaction:
        parameter, get = "event: Committed", "lambda event: event.data"
        body.insert(0, "    order = event.data")
    options = _options(
        limit=_uses(handler.limits, application, f"{get}.customer"),
        priority=handler.has_priority and f"{get}.priority",
        ordered_by=(handler.is_ordered or handler.is_debounced) and f"{get}.customer",
        debounce=handler.is_debounced and DEBOUNCE_SECONDS,
    )
    decorator = f"@app.handler({options})"
    if handler.is_reaction:
        decorator = f"@app.reaction({TRIGGERS[handler.name].__name__}, {options})"
    return "\n".join([decorator, f"{define} {handler.name}({parameter}) -> list:", *body])


def _action(application: Application, action: Action, name: str) -> list[str]:
    _, wait, suffix = _syntax(application)
    if action.kind == "call":
        (callee,) = (each for each in application.callees if each.name == action.target)
        wording = f", chance.randrange({callee.wordings})" if callee.wordings else ""
        return [f"seen.append({wait}{action.target}(order.customer, order.id{wording}))"]
    if action.kind == "sleep":
        return [f"{wait}app.sleep{suffix}({name!r}, {action.seconds})"]
    if action.kind == "message":
        return [f"seen.append({wait}app.wait_for{suffix}('answer', timeout={action.seconds or None}, default='late'))"]
    execute = "await app.journal_async.execute" if application.is_async else "app.journal.execute"
    if action.kind == "command":
        return [
            f"name = order.id + '/{name}'",
            "try:",
            f"    events = {execute}(stock.reserve, name)",
            "except stock.SoldOut as refusal:",
            f"    events = {execute}(stock.restock, *refusal.args)",
            "audit.note_result(name, events)",
        ]
    lines = [f"part = Order(order.id + '/{name}', order.customer, order.priority)"]
    if action.target in application.reactions:
        return [*lines, f"audit.note_result(part.id, {execute}(place, {action.target!r}, part))"]
    lines.append(f"child = {wait}{action.target}.submit{suffix}(part, id=part.id)")
    if action.kind == "result":
        lines.append(f"seen.append({wait}child.result{suffix}())")
    elif action.kind == "wait_all":
        lines.append(f"seen.append(len({wait}app.wait_all{suffix}({name!r}, [child])))")
    return lines
