"""Generates the source code of a handler whose calls depend only on the provider's answers.

Each function of a program is one branch. It passes its name, `who`, to its calls, and returns everything that it has
seen. The functions that it calls are in `provider.FUNCTIONS`. They have few different arguments, so many calls are
equal.
"""

from __future__ import annotations

import asyncio
import itertools
import random
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, replace
from typing import Any, Final

from journal import EffectFailedError
from tests.faults.handlers.programs import LONG_SECONDS

Lines = list[str]


class Rejected(Exception):
    """An exception from a handler's own code."""


ERRORS: Final = (EffectFailedError, Rejected)
"""The exceptions that a program can raise."""
_CAUGHT: Final = "(EffectFailedError, Rejected)"


@dataclass(frozen=True)
class Program:
    """A function `handle(job)`. With `shares_calls`, its concurrent branches can make equal calls."""

    source: str
    is_async: bool
    shares_calls: bool

    @property
    def can_swap_calls(self) -> bool:
        """Whether threads or unrecorded waits decide the order of equal calls, so that a replay can have another."""
        return self.shares_calls and any(
            word in self.source for word in ("ThreadPool", "to_thread", "executor", "asyncio.sleep")
        )

    def load(self, names: Mapping[str, Any]) -> Any:
        """Return the function. `names` has the effects, the steps, the handler `invoice` and `app`."""
        imports: list[Any] = [asyncio, time, copy_context, ThreadPoolExecutor, *ERRORS]
        module = {each.__name__: each for each in imports} | dict(names)
        exec(compile(self.source, "<program>", "exec"), module)
        return module["handle"]


@dataclass(frozen=True)
class _Place:
    """Where a statement is."""

    is_async: bool
    depth: int = 0
    is_branch: bool = False
    is_in_loop: bool = False
    is_caught: bool = False

    def call(self, function: str, *arguments: object) -> str:
        """Return the expression for a call, with the async twin of the function if it is needed."""
        listed = ", ".join(map(str, arguments))
        return f"await {function}_async({listed})" if self.is_async else f"{function}({listed})"


def generate(seed: int, number: int) -> Program:
    """Return one of a seed's programs."""
    return _Generator(random.Random(f"{seed}/{number}")).program()


def _under(header: str, lines: Lines) -> Lines:
    return [header, *(f"    {line}" for line in lines)]


class _Generator:
    """Each public method but `program` returns one kind of statement."""

    def __init__(self, source: random.Random) -> None:
        self._random = source
        self._numbers = itertools.count(1)
        self._compounds_left = source.randint(1, 5)
        self._may_share = source.random() < 0.2
        self._shares_calls = False

    def program(self) -> Program:
        place = _Place(is_async=self._random.random() < 0.6)
        body = self._block(place, self._random.randint(2, 4))
        if self._random.random() < 0.7:  # This forces a replay of everything.
            body += [place.call("app.sleep", '"last"', 0.1), *self.effect(place)]
        lines = self._function(place, "handle(job)", ["who = job", "seen = [0]", *body])
        return Program("\n".join(lines), place.is_async, self._shares_calls)

    def _function(self, place: _Place, signature: str, body: Lines) -> Lines:
        return _under(f"async def {signature}:" if place.is_async else f"def {signature}:", [*body, "return seen"])

    def _block(self, place: _Place, length: int = 0) -> Lines:
        inner = replace(place, depth=place.depth + 1)
        return [line for _ in range(length or self._random.randint(1, 2)) for line in self._statement(inner)]

    def _statement(self, place: _Place) -> Lines:
        kinds: list[Callable[[_Place], Lines]]
        if self._compounds_left and self._random.random() < 0.9 / place.depth:
            self._compounds_left -= 1
            kinds = [self.loop, self.loop, self.retry_loop, self.branch, self.try_except, self.try_finally]
            tasks = [self.gather, self.task_group, self.background, self.to_thread]
            kinds += tasks if place.is_async else [self.threads] * 3
        else:
            kinds = [self.new_id, self.sleep, self.pause, self.child]
            kinds += [self.deadline] * place.is_async
            kinds += [self.effect] * 6 + [self.step] * 2 + [self.publish] * 3
            kinds += [self.failure] * (5 if place.is_caught else self._random.random() < 0.3)
            kinds += [self.leave_loop] * place.is_in_loop
            kinds += [self.shared_call] * 3 * (self._may_share and place.is_branch)
        return self._random.choice(kinds)(place)

    def _amount(self) -> str:
        return self._random.choice(("1", "1", "1", "2", "seen[-1]", "len(seen)"))

    def _condition(self) -> str:
        return self._random.choice(("seen[-1] % 2", "seen[-1] < 30", "sum(seen) % 3 == 0"))

    # Calls

    def effect(self, place: _Place) -> Lines:
        function = self._random.choice(("charge", "charge", "book", "mail"))
        return [f"seen.append({place.call(function, 'who', self._amount())})"]

    def step(self, place: _Place) -> Lines:
        return [f"seen.append({place.call('balance', 'who', self._amount())})"]

    def new_id(self, place: _Place) -> Lines:
        return [place.call("label", "who", place.call("new_id", "who", 0))]

    def publish(self, place: _Place) -> Lines:
        return [place.call("app.publish", "who", "list(seen)")]

    def child(self, place: _Place) -> Lines:
        submit = place.call("invoice.submit", "who", f"id={place.call('new_id', 'who', 0)}")
        return [f"child = {submit}", f"seen.append({place.call('child.result')})"]

    def deadline(self, place: _Place) -> Lines:
        """Set a timeout that never expires."""
        return _under("async with asyncio.timeout(3600):", self._random.choice((self.effect, self.step))(place))

    def shared_call(self, place: _Place) -> Lines:
        """Make a call that other branches make too. Its result must not depend on which of them is first."""
        self._shares_calls = True
        everyone = 'f"{job}/all"'
        if self._random.random() < 0.3:
            return [place.call("label", "who", place.call("new_id", everyone, 0))]
        return [place.call(self._random.choice(("charge", "book")), everyone, 1)]

    def failure(self, place: _Place) -> Lines:
        function = self._random.choice(("reserve", "reserve", "validate", None))
        if function is None:
            return _under(f"if {self._condition()}:", ["raise Rejected"])
        return [f"seen.append({place.call(function, 'who', self._amount())})"]

    def sleep(self, place: _Place) -> Lines:
        return [place.call("app.sleep", 'f"rest of {who}"', self._random.choice((0, 0.1, 0.1, LONG_SECONDS)))]

    def pause(self, place: _Place) -> Lines:
        seconds = self._random.choice((0, 0.01, 0.05))
        return [f"await asyncio.sleep({seconds})" if place.is_async else f"time.sleep({seconds})"]

    # Control flow

    def loop(self, place: _Place) -> Lines:
        rounds = self._random.choice(("2", "3", "seen[-1] % 4"))
        return _under(f"for _ in range({rounds}):", self._block(replace(place, is_in_loop=True)))

    def leave_loop(self, place: _Place) -> Lines:
        return _under(f"if {self._condition()}:", [self._random.choice(("break", "continue"))])

    def retry_loop(self, place: _Place) -> Lines:
        attempt = _under("try:", [f"seen.append({place.call('reserve', 'who', 1)})", "break"])
        return _under("for _ in range(3):", attempt + _under("except EffectFailedError:", self._block(place, 1)))

    def branch(self, place: _Place) -> Lines:
        return _under(f"if {self._condition()}:", self._block(place)) + _under("else:", self._block(place))

    def try_except(self, place: _Place) -> Lines:
        body = self._block(replace(place, is_caught=True), self._random.randint(1, 3))
        cleanup = ["seen.append(-1)", *self._block(place), *["raise"] * (self._random.random() < 0.2)]
        return _under("try:", body) + _under(f"except {self._random.choice((_CAUGHT, 'Exception'))}:", cleanup)

    def try_finally(self, place: _Place) -> Lines:
        return _under("try:", self._block(place)) + _under("finally:", self._block(replace(place, is_in_loop=False)))

    # Branches

    def _branch(self, place: _Place, *, may_raise: bool) -> tuple[str, Lines]:
        """Define a branch, and return its name. It must not raise if that would cancel or abandon other branches."""
        name = f"part{next(self._numbers)}"
        body = self._block(replace(place, is_branch=True, is_in_loop=False), self._random.randint(1, 3))
        setup = []
        if place.is_async and self._random.random() < 0.2:
            setup = [f"{name}_slots = asyncio.Semaphore({self._random.randint(1, 2)})"]
            body = _under(f"async with {name}_slots:", body)
        if not may_raise:
            body = _under("try:", body) + _under(f"except {_CAUGHT}:", ["seen.append(-2)"])
        return name, setup + self._function(place, f"{name}(who)", ["seen = [0]", *body])

    def _branches(self, place: _Place, *, may_raise: bool) -> tuple[str, Lines]:
        """Define functions, and return the `for` clause that gives each `part` a number `n`. They may be the same."""
        branches = [self._branch(place, may_raise=may_raise) for _ in range(self._random.randint(1, 2))]
        names = [name for name, _ in branches]
        names += self._random.choices(names, k=self._random.randint(2 - len(names), 3 - len(names)))
        return f"for n, part in enumerate([{', '.join(names)}])", [line for _, lines in branches for line in lines]

    def threads(self, place: _Place) -> Lines:
        each, lines = self._branches(place, may_raise=True)
        start = f'futures = [pool.submit(copy_context().run, part, f"{{who}}/{{n}}") {each}]'
        lines += _under(f"with ThreadPoolExecutor({self._random.choice((2, 3, 3))}) as pool:", [start])
        return [*lines, "seen += [value for future in futures for value in future.result()]"]

    def gather(self, place: _Place) -> Lines:
        may_raise = self._random.random() < 0.4
        each, lines = self._branches(place, may_raise=may_raise)
        calls = f'*(part(f"{{who}}/{{n}}") {each})' + ", return_exceptions=True" * may_raise
        collect = "seen += result if isinstance(result, list) else [-3]"
        return lines + _under(f"for result in await asyncio.gather({calls}):", [collect])

    def task_group(self, place: _Place) -> Lines:
        each, lines = self._branches(place, may_raise=False)
        start = f'tasks = [group.create_task(part(f"{{who}}/{{n}}")) {each}]'
        lines += _under("async with asyncio.TaskGroup() as group:", [start])
        return [*lines, "seen += [value for task in tasks for value in task.result()]"]

    def background(self, place: _Place) -> Lines:
        name, lines = self._branch(place, may_raise=True)
        lines.append(f'{name}_task = asyncio.create_task({name}(f"{{who}}/{name}"))')
        meanwhile = self._block(replace(place, is_branch=True, is_in_loop=False))
        return lines + _under("try:", meanwhile) + _under("finally:", [f"seen += await {name}_task"])

    def to_thread(self, place: _Place) -> Lines:
        name, lines = self._branch(replace(place, is_async=False), may_raise=True)
        start = self._random.choice(("asyncio.to_thread(", "asyncio.get_running_loop().run_in_executor(None, "))
        return [*lines, f'seen += await {start}{name}, f"{{who}}/{name}")']
