"""Changes to an application that must not change the provider's calls or the results of jobs."""

from __future__ import annotations

import contextlib
import random
from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import groupby
from types import SimpleNamespace
from typing import Any, Final

from msgspec.structs import replace

from tests.faults.simulation.composition.rules import BrokenRuleError, Rules
from tests.faults.simulation.composition.source import (
    DAY,
    SCHEDULE,
    Application,
    Event,
    Limit,
    Order,
    declarations,
    place,
)
from tests.faults.simulation.composition.world import IMPORTS, Release, World

Pair = tuple[Application, Application]


def _retention(application: Application, chance: random.Random) -> Pair:
    # A deleted result is an error, and a forgotten ID runs again.
    callees = [replace(each, has_result=False) if each.is_once_per_customer else each for each in application.callees]
    events = [each for each in application.events if each.method != "forget"]
    without = replace(application, callees=tuple(callees), events=tuple(events), retention=0)
    return without, replace(without, retention=application.retention or chance.choice((1, 5)))


def _limit(application: Application, chance: random.Random) -> Pair:
    concurrency, rate = chance.choice(((1, 0), (0, 1)))
    limit = Limit("zone", concurrency, rate, is_by_customer=chance.random() < 0.3)
    kind = chance.choice(("callees", "callees", "handlers"))
    functions = list(getattr(application, kind))
    index = chance.randrange(len(functions) or 1)
    functions[index : index + 1] = [replace(each, limits=(*each.limits, "zone")) for each in functions[index:][:1]]
    return application, replace(application, limits=(*application.limits, limit), **{kind: tuple(functions)})


def _priority(application: Application, chance: random.Random) -> Pair:
    handlers = [replace(each, has_priority=each.name != SCHEDULE) for each in application.handlers]
    events = [
        Event(
            "submit", (each.arguments[0], Order(each.arguments[1].id, each.arguments[1].customer, chance.randrange(2)))
        )
        if each.method == "submit" and not application.retention
        else each
        for each in application.events
    ]
    return application, replace(application, handlers=tuple(handlers), events=tuple(events))


def _inserting(application: Application, chance: random.Random, *added: Event) -> Pair:
    events = list(application.events)
    steps = [index for index, event in enumerate(events) if event.method == "set_clock"]
    index = chance.randint(0, min(steps, default=len(events)))
    events[index:index] = added
    return application, replace(application, events=tuple(events))


def _pause(application: Application, chance: random.Random) -> Pair:
    effects = [("effect", callee.name) for callee in application.callees if not callee.is_step]
    target = chance.choice([*effects, *(("handler", handler.name) for handler in application.handlers)])
    wait = Event("run", (chance.choice((5, 60, DAY)),))
    return _inserting(application, chance, Event("pause", target), wait, Event("resume", target))


def _downtime(application: Application, chance: random.Random) -> Pair:
    return _inserting(application, chance, Event("stop_workers", (DAY,)))


def _restart(application: Application, chance: random.Random) -> Pair:
    idempotent = replace(application, is_idempotent=True)  # Otherwise a kill makes an effect uncertain.
    return idempotent, replace(idempotent, kills=(chance.randint(1, 12), chance.randint(13, 40)))


def _workers(application: Application, _: random.Random) -> Pair:
    return replace(application, workers=1), replace(application, workers=3)


def _async(application: Application, _: random.Random) -> Pair:
    return replace(application, is_async=False), replace(application, is_async=True)


def _plain(application: Application, _: random.Random) -> Pair:
    return application, replace(application, is_async=False)


CHANGES: Final[dict[str, Callable[[Application, random.Random], Pair]]] = {
    "retention": _retention,
    "a limit": _limit,
    "a priority": _priority,
    "a pause": _pause,
    "a day without workers": _downtime,
    "a restart": _restart,
    "three workers": _workers,
    "async def": _async,
    "plain Python": _plain,
}


def pair(application: Application, change: str) -> Pair:
    """Return the application without and with a change."""
    return CHANGES[change](application, random.Random(application.seed))


def check(application: Application, change: str) -> bool:
    """Run an application without and with a change. Raise `BrokenRuleError` if a run breaks a rule, or if they differ.

    Return whether a call was made while the provider had as many as its limit allows.
    """
    first, second = pair(application, change)
    before = _play(first)
    after = PlainPython(second) if change == "plain Python" else _play(second)
    roots = _independent_of_timing(first)
    expected, actual = (_outcome(run, roots, application) for run in (before, after))
    if expected != actual:
        raise BrokenRuleError(f"{change} changes no call or result", f"{expected} became {actual}")
    return any(isinstance(run, Rules) and run.has_met_full_limit for run in (before, after))


def _play(application: Application) -> Rules:
    world = World(application)
    try:
        return world.play()
    except BrokenRuleError as error:
        error.application, error.trace = application, world.trace
        raise


def _independent_of_timing(application: Application) -> set[str]:
    """Return the IDs of the submitted jobs whose calls and results, with those of their descendants, are fixed."""
    racing: set[str] = set()
    for handler in application.handlers:
        races = (each.target in racing or (each.kind == "message" and each.seconds) for each in handler.body)
        if handler.is_debounced or any(races):
            racing.add(handler.name)
    cancelled = {each.arguments[0] for each in application.events if each.method == "cancel"}
    submitted = [each.arguments for each in application.events if each.method == "submit"]
    return {order.id for handler, order in submitted if handler not in racing} - cancelled


def _outcome(run: Rules | PlainPython, roots: set[str], application: Application) -> dict[object, object]:
    steps = {callee.name for callee in application.callees if callee.is_step}
    outcome: dict[object, object] = {}
    for job, result in sorted(run.results.items()):
        if job[1].partition("/")[0] in roots:
            calls: list[str] = []
            for name, repeats in groupby(run.calls[job]):  # A kill may repeat a step.
                calls += [name] if name in steps else repeats
            outcome[job] = calls, result
    return outcome


class PlainPython:
    """Runs an application's source with no journal. A job runs when it is submitted, and every wait ends at once."""

    def __init__(self, application: Application) -> None:
        self.calls: defaultdict[tuple[int, str], list[str]] = defaultdict(list)
        self.results: dict[tuple[int, str], Any] = {}
        self._shared = {callee.name for callee in application.callees if callee.is_once_per_customer}
        self._round = 0
        self._reactions = application.reactions
        app = SimpleNamespace(
            limit=lambda *_, **__: SimpleNamespace(by=lambda _: None),
            effect=lambda **_: lambda function: function,
            step=lambda **_: lambda function: function,
            handler=lambda **_: self._handler,
            reaction=lambda *_, **__: self._handler,
            sleep=lambda *_: None,
            wait_for=lambda *_, **__: "yes",
            wait_all=lambda _, jobs: jobs,
            read_model=lambda *_, **__: lambda function: function,
            journal=SimpleNamespace(execute=self._execute),
        )
        provider = SimpleNamespace(request=self._request, work=lambda _: None)
        names: dict[str, Any] = {**IMPORTS, "app": app, "provider": provider, "release": Release(has_schedule=False)}
        names["audit"] = SimpleNamespace(connect=None, note_result=lambda *_: None)
        names["chance"] = random.Random(application.seed)
        self._names = names
        exec(declarations(application), names)
        for event in application.events:
            if event.method == "submit":
                handler, order = event.arguments
                names[handler].submit(order, id=order.id)
            elif event.method == "forget" and application.retention:
                self._round += 1

    def _execute(self, command: object, *arguments: Any) -> None:
        if command is place:
            handler, order = arguments
            self._names[handler].submit(order)

    def _handler(self, function: Callable[[Any], Any]) -> Any:
        def submit(order: Order, **_: str) -> Any:
            if (self._round, order.id) not in self.results:
                value = SimpleNamespace(data=order) if function.__name__ in self._reactions else order
                self.results[self._round, order.id] = function(value)
            return SimpleNamespace(result=lambda: self.results[self._round, order.id])

        return SimpleNamespace(submit=submit)

    @contextlib.contextmanager
    def _request(self, name: str, customer: str, job: str) -> Iterator[None]:
        yield
        if name not in self._shared:
            self.calls[self._round, job].append(name)
