"""Makes a small application from a seed. Each has a few features, since one that is always present hides the others."""

from __future__ import annotations

import random
from typing import Final

from msgspec.structs import replace

from tests.faults.simulation.composition.source import (
    DAY,
    HOUR,
    SCHEDULE,
    Action,
    Application,
    Callee,
    Event,
    Handler,
    Limit,
    Order,
)

FEATURES: Final = {
    "call limits": 0.55,
    "handler limits": 0.25,
    "retry after": 0.25,
    "once per": 0.3,
    "priority": 0.3,
    "order": 0.25,
    "debounce": 0.12,
    "schedule": 0.2,
    "children": 0.35,
    "messages": 0.2,
    "deadlines": 0.4,
    "sleeps": 0.3,
    "pauses": 0.2,
    "cancellation": 0.2,
    "outages": 0.15,
    "retention": 0.3,
    "clock": 0.1,
    "stalls": 0.12,
    "deployments": 0.25,
    "commands": 0.25,
    "reactions": 0.3,
    "read model": 0.4,
}
"""The probability of each feature."""
MATCH_PROBABILITY: Final = 0.4
"""`match=` is added last, so that it changes nothing else in the application of a seed."""
NEED_A_TRUE_CLOCK: Final = {"retry after", "debounce", "deadlines", "sleeps"}
"""These store a deadline, which rightly stays where a wrong clock has put it."""
WORDINGS: Final = (1, 2, 2, 3, 1_000_000)
"""An argument outside `match=` is constant, often has an earlier value again, or differs in each execution."""
CUSTOMERS: Final = ("ann", "ann", "bob", "bob", "eve")


class Generator:
    """Makes the application of one seed."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.choose = self.random.choice
        self.features = {name for name, probability in FEATURES.items() if self.random.random() < probability}
        if "clock" in self.features:
            self.features -= NEED_A_TRUE_CLOCK
        if not {"commands", "reactions"} & self.features:
            self.features.discard("read model")
        self.call_limits = self._limits("call limits", ["api", "quota"][: self.choose((1, 2))])
        self.handler_limits = self._limits("handler limits", ["pool"])
        self.callees: list[Callee] = []
        for name in ["look_up", "charge", "send"][self.choose((0, 1, 1, 2)) :]:
            self.callees.append(self._callee(name))
        self.handlers: list[Handler] = []
        for name in ["pack", "ship", "fulfil"][self.choose((0, 1) if "children" in self.features else (1, 2)) :]:
            self.handlers.append(self._handler(name))
        self.targets = [handler.name for handler in self.handlers]
        if "schedule" in self.features:
            self.handlers.append(self._handler(SCHEDULE))
        self.handlers = [replace(each, is_reaction=self._is_reaction(each.name)) for each in self.handlers]
        self.submitted: list[tuple[str, Order]] = []
        self.jobs_left = self.choose((3, 4, 6)) + 3 * ("debounce" in self.features)

    def application(self) -> Application:
        events = self._submit()
        kinds = {
            "messages": self._deliver,
            "pauses": self._pause,
            "cancellation": self._cancel,
            "outages": self._outage,
            "retention": self._reuse,
            "clock": self._wrong_clock,
            "stalls": self._stall,
            "deployments": self._deploy,
            "read model": self._rebuild,
        }
        makers = [maker for feature, maker in kinds.items() if feature in self.features] + [self._submit]
        for maker in self.random.sample(makers, min(len(makers), 3)):
            events += maker()
        if self.random.random() < 0.3:  # The first jobs meet the last event too.
            events += self._submit()
        if self.random.random() < MATCH_PROBABILITY:
            self._add_match()
        return Application(
            self.seed,
            (*self.call_limits, *self.handler_limits),
            tuple(self.callees),
            tuple(self.handlers),
            tuple(events),
            workers=self.choose((1, 1, 1, 1, 2)),
            concurrency=self.choose((1, 2, 4)),
            retention=self.choose((5, HOUR)) * ("retention" in self.features),
            is_async=self.random.random() < 0.1,
            has_read_model="read model" in self.features,
        )

    def _add_match(self) -> None:
        """Give the effects `match=`, and repeat a call in each handler, so only their order tells two calls apart."""
        names = {each.name for each in self.callees if not each.is_step and not each.is_once_per_customer}
        for index, callee in enumerate(self.callees):
            if callee.name in names:
                self.callees[index] = replace(callee, wordings=self.choose(WORDINGS))
        for index, handler in enumerate(self.handlers):
            if calls := [action for action in handler.body if action.target in names]:
                self.handlers[index] = replace(handler, body=(*handler.body, self.choose(calls)))

    def _has(self, feature: str, probability: float = 0.6) -> bool:
        return feature in self.features and self.random.random() < probability

    def _limits(self, feature: str, names: list[str]) -> list[Limit]:
        limits = []
        for name in names if feature in self.features else ():
            concurrency, rate = self.choose(((1, 0), (1, 0), (2, 0), (0, 1), (0, 1), (0, 2), (1, 2)))
            limits.append(Limit(name, concurrency, rate, self.choose((4, 10)), self.random.random() < 0.35))
        return limits

    def _callee(self, name: str) -> Callee:
        limits = tuple(limit.name for limit in self.call_limits if self.random.random() < 0.7)
        is_once = self._has("once per", 0.5)
        return Callee(
            name,
            is_step=self.random.random() < 0.3,
            limits=limits,
            is_once_per_customer=is_once,
            has_result=self.random.random() < 0.5 and not (is_once and "retention" in self.features),
            seconds=self.choose((0, 0, 2, 7)),
            retry_after=self.choose((20, HOUR)) * self._has("retry after"),
            is_fragile=not is_once and self._has("outages", 0.8),
        )

    def _handler(self, name: str) -> Handler:
        body = [Action("call", self.choose(self.callees).name) for _ in range(self.choose((1, 1, 1, 2)))]
        children = [handler.name for handler in self.handlers if not handler.is_debounced]
        if children and self._has("children", 0.2 if name == SCHEDULE else 0.9):
            child = self.choose([*children, children[-1]])
            kinds = self.random.choices(("submit", "result", "wait_all"), (2, 1, 1), k=self.choose((1, 1, 2)))
            body += [Action(kind, child) for kind in kinds]
        if self._has("sleeps"):
            seconds = self.choose((3, 30, 2 * HOUR, 5 * HOUR))
            if name == SCHEDULE and any(action.target in children for action in body):
                seconds = min(seconds, HOUR)  # With its children, it must end before the next tick.
            body.append(Action("sleep", seconds=seconds))
        if name != SCHEDULE and self._has("messages"):
            body.append(Action("message", seconds=self.choose((3, 30)) * self._has("deadlines", 1)))
        if self._has("commands", 0.8):
            body.append(Action("command"))
        self.random.shuffle(body)
        limits = tuple(limit.name for limit in self.handler_limits if self.random.random() < 0.7)
        if name == SCHEDULE:
            all_missed, no_overlap = self.random.random() < 0.3, self.random.random() < 0.5
            return Handler(name, tuple(body), limits, runs_all_missed=all_missed, forbids_overlap=no_overlap)
        return Handler(name, tuple(body), limits, self._has("priority", 0.8), self._has("order"), self._has("debounce"))

    def _is_reaction(self, name: str) -> bool:
        """Decide whether events start a handler's jobs. Those are no children, so no parent awaits or cancels them."""
        uses = {action.kind for handler in self.handlers for action in handler.body if action.target == name}
        allowed = set() if "cancellation" in self.features else {"submit"}
        return name != SCHEDULE and uses <= allowed and self._has("reactions", 0.8)

    def _wait(self) -> list[Event]:
        seconds = self.choose((0, 1, 1, 3, 3, 9, 40, 3 * HOUR))
        return [Event("run", (seconds,))] if seconds else []

    def _last(self) -> list[Event]:
        """Let a pause, an outage or a release last, often for some ticks."""
        if self._has("schedule"):
            return [Event("run", (self.choose((13 * HOUR, 26 * HOUR)),))]
        return self._wait()

    def _submit(self) -> list[Event]:
        events = []
        counts = (1, 1, 2) if {"children", "schedule"} & self.features else (1, 2, 3)
        gap = self.choose((0, 0, 1, 3))
        for _ in range(self.choose(counts) * (1 + self._has("debounce", 0.5))):
            handler = self.choose([*self.targets, self.targets[-1], self.targets[-1]])
            if self.jobs_left <= 0:
                break
            self.jobs_left -= self._family_size(handler)
            order = Order(f"job{len(self.submitted)}", self.choose(CUSTOMERS), int(self._has("priority", 0.4)))
            self.submitted.append((handler, order))
            events.append(Event("submit", (handler, order)))
            if gap:
                events.append(Event("run", (gap,)))
        return events + self._wait()

    def _family_size(self, name: str) -> int:
        bodies = [handler.body for handler in self.handlers if handler.name == name]
        return sum(1 + sum(self._family_size(action.target) for action in body) for body in bodies)

    def _meanwhile(self) -> list[Event]:
        return self.choose((self._submit, self._wait))()

    def _deliver(self) -> list[Event]:
        _, order = self.choose(self.submitted)
        return [Event("deliver", (order.id,))] * self.choose((1, 1, 2)) + self._wait()

    def pausable(self) -> tuple[str, str]:
        """Return the kind and the name of something that an operator can pause."""
        effects = [("effect", callee.name) for callee in self.callees if not callee.is_step]
        return self.choose([*effects, *(("handler", handler.name) for handler in self.handlers)])

    def _pause(self) -> list[Event]:
        target = self.pausable()
        return [Event("pause", target), *self._meanwhile(), *self._last(), Event("resume", target)]

    def _cancel(self) -> list[Event]:
        _, order = self.choose(self.submitted)
        return [*self._wait(), Event("cancel", (order.id, self.random.random() < 0.8))]

    def _outage(self) -> list[Event]:
        return [Event("break_provider"), *self._meanwhile(), *self._last(), Event("repair"), *self._wait()]

    def _reuse(self) -> list[Event]:
        if self.random.random() < 0.5:
            return [Event("run", (2 * HOUR,)), *self._submit()]
        return [Event("forget"), Event("submit", self.choose(self.submitted)), *self._wait()]

    def _wrong_clock(self) -> list[Event]:
        error = self.choose((9 * DAY, 9 * DAY, HOUR, -HOUR, -5 * DAY))
        self.jobs_left += 2
        during = [each for each in self._submit() if each.method != "run"]
        return [Event("set_clock", (error,)), *during, Event("run", (3,)), Event("set_clock", (0,)), *self._submit()]

    def _stall(self) -> list[Event]:
        self.jobs_left += 2
        return [Event("stall", (self.choose((8, 25)), self.random.randrange(5))), *self._submit()]

    def _rebuild(self) -> list[Event]:
        return [Event("rebuild"), *self._meanwhile()]

    def _deploy(self) -> list[Event]:
        """Change the handlers that each worker runs, the limits, or whether the schedule is declared."""
        names = [handler.name for handler in self.handlers]
        some = tuple(self.random.sample(names, self.random.randint(1, len(names))))
        others = tuple(name for name in names if name not in some)
        workers = self.choose(((None,), (None,), (some,), (some,), (some, others or None), ()))
        has_schedule = self.random.random() < 0.5
        events = [Event("deploy", (workers, self.choose((0, 0, 1)), has_schedule)), *self._meanwhile(), *self._last()]
        return events + [Event("deploy", ((None,), 0, True))] * self.choose((0, 1))
