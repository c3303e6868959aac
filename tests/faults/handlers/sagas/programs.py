"""Generates the source of sagas. `service.py` provides the names that they use."""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Final

DEPTH_MAX: Final = 2
CALL_SECONDS: Final = (0, 0, 0.02, 0.1, 0.3)
TIMEOUT_SECONDS: Final = (0.01, 0.05, 0.15, 0.4, 1, 2)
"""Some end before a call starts, some during a call, and some only if the machine is slow."""
FAULTS: Final = {"none": 80, "refused": 7, "request-lost": 5, "reply-lost": 8, "declined": 6}
UNDO_FAULTS: Final = {"none": 50, "refused": 30, "request-lost": 5, "reply-lost": 15}
"""Each fault causes a replay, which has to reach the same compensation."""

Lines = list[str]


@dataclass(frozen=True)
class Saga:
    """A function `handle`.

    Attributes:
        items: What it books if it completes.
        messages: What it waits for.
        may_fail: Whether it has a timeout or a permanent failure.
    """

    source: str
    is_async: bool
    items: list[str]
    messages: list[str]
    may_fail: bool


def generate(seed: int, number: int) -> Saga:
    """Return the same saga in every process."""
    return _Generator(random.Random(f"{seed}/{number}")).saga()


def _indent(lines: Lines) -> Lines:
    return [f"    {line}" for line in lines]


class _Generator:
    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._is_async = rng.random() < 0.8
        self._async, self._await, self._suffix = ("async ", "await ", "_async") if self._is_async else ("", "", "")
        self._items: list[str] = []
        self._messages: list[str] = []
        self._may_fail = False
        self._names = 0

    def saga(self) -> Saga:
        stages = []
        for _ in range(self._rng.randint(2, 4)):
            stages += self._stage(0, may_wait=True)
            if self._rng.random() < 0.05:
                stages.append(f"raise_once({self._name('bug')!r})")
        body = ["done, errors = [], []", *self._with_undo(stages)]
        source = "\n".join([f"{self._async}def handle():", *_indent(body)])
        return Saga(source, self._is_async, self._items, self._messages, self._may_fail)

    def _with_undo(self, stages: Lines) -> Lines:
        """Add the compensation in a random place. It must not run for a bug, after which the job is retried."""
        attempt = ["try:", *_indent(stages), "except* (*FAILURES, Cancelled) as error:", "    errors.append(error)"]
        undo = ["if errors:", *_indent(self._compensation())]
        helper = [f"{self._async}def compensate():", *_indent(undo)]
        if self._is_async:
            in_task = "await asyncio.create_task(compensate())"
            stack = ["async with contextlib.AsyncExitStack() as stack:", "    stack.push_async_callback(compensate)"]
        else:
            in_task = "in_threads(compensate)"
            stack = ["with contextlib.ExitStack() as stack:", "    stack.callback(compensate)"]
        raise_later = ["if errors:", "    raise errors[0]"]
        places = {
            "except": [*attempt, *_indent(undo), "    raise"],
            "finally": [*attempt, "    raise", "finally:", *_indent(undo)],
            "after the block": [*attempt, *undo, *raise_later],
            "helper": [*helper, *attempt, f"    {self._await}compensate()", "    raise"],
            "task": [*helper, *attempt, in_task, *raise_later],
            "exit stack": [*helper, *stack, *_indent(attempt), *raise_later],
        }
        return self._rng.choice(list(places.values()))

    def _name(self, prefix: str) -> str:
        self._names += 1
        return f"{prefix}{self._names}"

    def _call(self, function: str, subject: str, faults: dict[str, int]) -> str:
        (fault,) = self._rng.choices(list(faults), list(faults.values()))
        self._may_fail |= fault == "declined"
        return f"{function}{self._suffix}({subject}, {self._rng.choice(CALL_SECONDS)}, {fault!r})"

    def _compensation(self) -> Lines:
        undo = self._call("undo", "booking", UNDO_FAULTS)
        if not self._is_async:  # The order in which threads append to a list is not recorded.
            return ["for booking in sorted(done):", f"    {undo}"]
        if self._rng.random() < 0.7:
            return ["for booking in reversed(done):", f"    await {undo}"]
        loop = ["for booking in done:", f"    group.create_task({undo})"]
        return ["async with asyncio.TaskGroup() as group:", *_indent(loop)]

    def _stage(self, depth: int, *, may_wait: bool) -> Lines:
        may_nest = depth < DEPTH_MAX
        weights = {
            "booking": 5,
            "step": 1,
            "wait": 2 * may_wait,
            "group": (4 - 2 * depth) * may_nest,
            "timeout": 2 * (may_nest and self._is_async),
        }
        match self._rng.choices(list(weights), list(weights.values()))[0]:
            case "booking":
                self._items.append(self._name("item"))
                call = self._call(self._rng.choice(["book", "reserve"]), repr(self._items[-1]), FAULTS)
                return [f"done.append({self._await}{call})"]
            case "step":
                return [self._await + self._call("check", repr(self._name("check")), FAULTS)]
            case "wait":
                return [self._await + self._wait()]
            case "group":
                return self._group(depth, may_wait=may_wait)
            case _:
                self._may_fail = True
                body = self._sequence(depth + self._rng.randint(0, 1), may_wait=False)
                return [f"async with asyncio.timeout({self._rng.choice(TIMEOUT_SECONDS)}):", *_indent(body)]

    def _sequence(self, depth: int, *, may_wait: bool) -> Lines:
        return [line for _ in range(self._rng.randint(1, 2)) for line in self._stage(depth, may_wait=may_wait)]

    def _wait(self) -> str:
        name, kind = self._name("wait"), self._rng.random()
        if kind < 0.5:
            return f"app.sleep{self._suffix}({name!r}, {self._rng.choice([0.05, 0.3])})"
        self._messages.append(name)
        if kind < 0.8:
            return f"app.wait_for{self._suffix}({name!r})"
        self._may_fail = True
        return f"app.wait_for{self._suffix}({name!r}, timeout=0.3)"

    def _group(self, depth: int, *, may_wait: bool) -> Lines:
        names = [self._name("branch") for _ in range(self._rng.randint(2, 3))]
        lines = []
        for name in names:
            lines += [f"{self._async}def {name}():", *_indent(self._sequence(depth + 1, may_wait=may_wait))]
        if not self._is_async:
            return [*lines, f"in_threads({', '.join(names)})"]
        tasks = [f"group.create_task({name}())" for name in names]
        return [*lines, "async with asyncio.TaskGroup() as group:", *_indent(tasks)]
