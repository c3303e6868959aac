"""Generates the source code of a handler, together with every path that an uninterrupted execution can take.

The names that the code uses are defined in `service`. A *site* names one call, such as `"e3"`, or `"e3-1"` in a loop.
"""

from __future__ import annotations

import itertools
import random
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Final

PATHS_MAX: Final = 500
"""A program with more paths is discarded, because every path is compared with the effects that were performed."""
TIMEOUTS_SECONDS: Final = (0.02, 0.1, 0.3)
LONG_SECONDS: Final = 1.5
"""A wait of this length suspends the job, even in a branch."""
SHARING: Final = range(9, sys.maxsize, 10)
"""The numbers of the programs whose tasks share calls under timeouts."""


@dataclass(frozen=True)
class Path:
    """The sites of one execution's effects. An `optional` one was cancelled, or has an uncertain outcome."""

    required: frozenset[str] = frozenset()
    optional: frozenset[str] = frozenset()
    raises: bool = False

    def __add__(self, other: Path) -> Path:
        return Path(self.required | other.required, self.optional | other.optional, self.raises or other.raises)

    def allows(self, sites: set[str]) -> bool:
        """Return whether the execution can perform all of the effects."""
        return sites <= self.required | self.optional

    def in_round(self, variable: str, number: int) -> Path:
        """Return the path for one value of a loop's variable."""

        def fill(sites: frozenset[str]) -> frozenset[str]:
            return frozenset(site.replace(f"{{{variable}}}", str(number)) for site in sites)

        return Path(fill(self.required), fill(self.optional), self.raises)


Paths = frozenset[Path]
NOTHING: Final[Paths] = frozenset([Path()])
RAISES: Final[Paths] = frozenset([Path(raises=True)])


@dataclass(frozen=True)
class Code:
    """Some statements, and their paths."""

    lines: list[str]
    paths: Paths = NOTHING

    def under(self, header: str) -> list[str]:
        """Return the statements as the block of a compound statement."""
        return [header, *(f"    {line}" for line in self.lines)]


@dataclass(frozen=True)
class Program:
    """A function `handle()`. `choices` has the kinds of decisions that depend on an unrecorded value or on timing."""

    source: str
    is_async: bool
    paths: Paths
    choices: frozenset[str]
    events: list[str]


@dataclass(frozen=True)
class Place:
    """Where a statement is. An exception must not leave a branch, and a branch that nothing awaits must not wait."""

    is_async: bool
    depth: int = 0
    suffix: str = ""
    may_raise: bool = True
    may_wait: bool = True

    def call(self, function: str, *arguments: object) -> str:
        """Return the expression for a call, with the async twin of the function if it is needed."""
        listed = ", ".join(map(str, arguments))
        return f"await {function}_async({listed})" if self.is_async else f"{function}({listed})"


class _TooManyPathsError(Exception):
    pass


def generate(seed: int, number: int) -> Program:
    """Return one of a seed's programs."""
    source = random.Random(f"{seed}/{number}")
    if number in SHARING:
        return _Generator(source).sharing_program()
    while True:
        try:
            return _Generator(source).program()
        except _TooManyPathsError:
            continue


def _then(*parts: Paths) -> Paths:
    """Return the paths of statements that follow each other, or that run concurrently."""
    paths = NOTHING
    for part in parts:
        paths = frozenset(first if first.raises else first + second for first in paths for second in part)
        if len(paths) > PATHS_MAX:
            raise _TooManyPathsError
    return paths


def _cut_short(paths: Paths) -> Paths:
    return frozenset(Path(optional=path.required | path.optional) for path in paths)


def _performs(site: str) -> Paths:
    return frozenset([Path(frozenset([site]))])


def _quoted(site: str) -> str:
    return f'f"{site}"' if "{" in site else f'"{site}"'


class _Generator:
    """Each public method but `program` and `sharing_program` returns one kind of statement."""

    def __init__(self, source: random.Random) -> None:
        self._random = source
        self._numbers = itertools.count(1)
        self._compounds_left = source.randint(1, 5)
        self._may_choose = source.random() < 0.6
        self._choices: set[str] = set()
        self._events: list[str] = []

    def program(self) -> Program:
        place = Place(is_async=self._random.random() < 0.65)
        body = self._block(place, self._random.randint(2, 4))
        if self._random.random() < 0.7:  # This forces a replay of everything.
            body = self._join([body, Code([place.call("app.sleep", '"last"', 0.1)]), self.effect(place)])
        source = "\n".join(body.under("async def handle():" if place.is_async else "def handle():"))
        return Program(source, place.is_async, body.paths, frozenset(self._choices), self._events)

    def sharing_program(self) -> Program:
        """Return tasks that have timeouts around the same `once_per` calls.

        These timeouts can only expire during a call, which is recorded. They are no choice, so the job must complete.
        """
        place = Place(is_async=True)
        shared = [
            place.call("send_once", '"shared"', self._random.choice((0.05, 0.2, 0.4)), '"none"'),
            place.call("decide_once", '"common"', self._seconds(), '"none"'),
        ]
        names = [f"f{next(self._numbers)}" for _ in range(self._random.randint(2, 3))]
        tasks = [self._sharing_task(place, name, shared) for name in names]
        ending = Code([f"await gather({', '.join(names)})", place.call("app.sleep", '"last"', 0.1)])
        body = self._join([*tasks, ending, self.effect(place)])
        source = "\n".join(body.under("async def handle():"))
        return Program(source, place.is_async, body.paths, frozenset(), [])

    def _sharing_task(self, place: Place, name: str, shared: list[str]) -> Code:
        calls = Code(self._random.sample(shared, self._random.choice((1, 2, 2))))
        performs = _performs("shared") if shared[0] in calls.lines else NOTHING
        seconds = self._random.choice((*TIMEOUTS_SECONDS, 60))
        timed = Code(calls.under(f"async with asyncio.timeout({seconds}):"))
        late, in_time = self._effect_with_id(place), self._effect_with_id(place)
        lines = self.step(place).lines if self._random.random() < 0.5 else []
        lines += [*timed.under("try:"), *late.under("except TimeoutError:"), *in_time.under("else:")]
        paths = _then(_cut_short(performs), late.paths) | _then(performs, in_time.paths)
        return Code(Code(lines).under(f"async def {name}():"), paths)

    def _effect_with_id(self, place: Place) -> Code:
        """Return an effect that gets another argument if the tasks of a replay continue in another order."""
        site = self._site("e", place)
        return Code([f"await label({_quoted(site)}, await new_id())"], _performs(site))

    def _site(self, letter: str, place: Place) -> str:
        return f"{letter}{next(self._numbers)}{place.suffix}"

    def _seconds(self) -> float:
        return self._random.choice((0, 0, 0.01, 0.05, 0.2))

    def _join(self, parts: Iterable[Code]) -> Code:
        parts = list(parts)
        return Code([line for part in parts for line in part.lines], _then(*(part.paths for part in parts)))

    def _block(self, place: Place, length: int = 0) -> Code:
        inner = replace(place, depth=place.depth + 1)
        return self._join(self._statement(inner) for _ in range(length or self._random.randint(1, 2)))

    def _statement(self, place: Place) -> Code:
        kinds: list[Callable[[Place], Code]]
        if self._compounds_left and self._random.random() < 0.8 / place.depth:
            self._compounds_left -= 1
            kinds = [self.loop, self.try_finally, self.recorded_branch, self.fallback]
            if place.may_wait:
                kinds += [self.event, self.concurrent, self.concurrent, self.concurrent]
            if place.may_wait and place.is_async:
                kinds += [self.background, self.thread, self.failing_gather]
            if self._may_choose and place.may_wait:
                kinds += [self.branch] * 4 + [self.compensation] * 2 * place.may_raise
                kinds += [self.timeout, self.deadline, self.race, self.race, self.failing_group] * 2 * place.is_async
        else:
            kinds = [self.step]
            kinds += [self.effect] * 6 + [self.sleep, self.pause, self.submit] * place.may_wait
        return self._random.choice(kinds)(place)

    # Calls

    def effect(self, place: Place) -> Code:
        site = self._site("e", place)
        function = self._random.choice(("send", "send", "put"))
        fault = self._random.choice(("none", "none", "none", "none", "refused-once", "reply-lost"))
        return Code([place.call(function, _quoted(site), self._seconds(), repr(fault))], _performs(site))

    def step(self, place: Place) -> Code:
        fault = self._random.choice(("none", "none", "refused-once"))
        return Code([place.call("decide", _quoted(self._site("s", place)), self._seconds(), repr(fault))])

    def sleep(self, place: Place) -> Code:
        seconds = self._random.choice((0, 0.1, 0.1, LONG_SECONDS))
        return Code([place.call("app.sleep", _quoted(self._site("w", place)), seconds)])

    def pause(self, place: Place) -> Code:
        return Code([place.call("unrecorded_io")])

    def submit(self, place: Place) -> Code:
        site = self._site("c", place)
        lines = [f"job = {place.call('submit', _quoted(site))}"]
        if self._random.random() < 0.5:
            lines.append(place.call("job.result"))
        return Code(lines, _performs(site))

    # Control flow without a choice

    def loop(self, place: Place) -> Code:
        variable, rounds = f"i{next(self._numbers)}", self._random.randint(2, 3)
        body = self._block(replace(place, suffix=f"{place.suffix}-{{{variable}}}"))
        paths = [frozenset(path.in_round(variable, number) for path in body.paths) for number in range(rounds)]
        return Code(body.under(f"for {variable} in range({rounds}):"), _then(*paths))

    def try_finally(self, place: Place) -> Code:
        body, cleanup = self._block(place), self._block(replace(place, may_raise=False))
        paths = frozenset(first + second for first in body.paths for second in cleanup.paths)
        return Code([*body.under("try:"), *cleanup.under("finally:")], paths)

    def _either(self, place: Place, condition: str) -> Code:
        first, second = self._block(place), self._block(place)
        lines = [*first.under(f"if {condition}:"), *second.under("else:")]
        return Code(lines, first.paths | second.paths)

    def recorded_branch(self, place: Place) -> Code:
        return self._either(place, self.step(place).lines[0])

    def event(self, place: Place) -> Code:
        name = f"v{next(self._numbers)}"
        self._events.append(name)
        timeout = self._random.choice((0.1, LONG_SECONDS) if place.suffix else (0.1, LONG_SECONDS, None))
        return self._either(place, place.call("app.wait_for", repr(name), f"timeout={timeout}", "default=False"))

    def fallback(self, place: Place) -> Code:
        """Catch a permanent failure, the end of an effect's attempts, or an uncertain outcome."""
        function, faults, error = self._random.choice((
            ("send", ("declined",), "EffectFailedError"),
            ("offer", ("refused-once", "refused-twice"), "EffectFailedError"),
            ("notify", ("none", "reply-lost"), "EffectUncertainError"),
        ))  # fmt: skip
        site = self._site("e", place)
        call = Code([place.call(function, _quoted(site), self._seconds(), repr(self._random.choice(faults)))])
        failure, success = self._block(place), self._block(place)
        before_failure = _cut_short(_performs(site)) if function == "notify" else NOTHING
        paths = _then(before_failure, failure.paths) | _then(_performs(site), success.paths)
        return Code([*call.under("try:"), *failure.under(f"except {error}:"), *success.under("else:")], paths)

    # Branches

    def _functions(self, place: Place, count: int) -> tuple[list[str], Code]:
        """Define functions that can run concurrently, and return their names."""
        names = [f"f{next(self._numbers)}" for _ in range(count)]
        keyword = "async def" if place.is_async else "def"
        bodies = [self._block(replace(place, may_raise=False)) for _ in names]
        pairs = zip(names, bodies, strict=True)
        return names, self._join(Code(body.under(f"{keyword} {name}():"), body.paths) for name, body in pairs)

    def concurrent(self, place: Place) -> Code:
        names, code = self._functions(place, self._random.randint(2, 4))
        ways = ["in_threads", "in_pool"]
        if place.is_async:
            ways = ["await gather", "await in_task_group", "await under_semaphore", "await through_queue"]
        return Code([*code.lines, f"{self._random.choice(ways)}({', '.join(names)})"], code.paths)

    def thread(self, place: Place) -> Code:
        (name,), code = self._functions(replace(place, is_async=False), 1)
        return Code([*code.lines, f"await in_thread({name})"], code.paths)

    def background(self, place: Place) -> Code:
        (name,), code = self._functions(place, 1)
        start = Code([f"task_{name} = asyncio.create_task({name}())"])
        return self._join([code, start, self._block(replace(place, may_raise=False)), Code([f"await task_{name}"])])

    def _around_failure(self, place: Place, way: str, names: list[str], siblings: Code) -> Code:
        failing = f"lambda: send_async({_quoted(self._site('e', place))}, {self._seconds()}, 'declined')"
        call = Code([f"await {way}({', '.join([failing, *names])})"])
        lines = [*siblings.lines, *call.under("try:"), "except* EffectFailedError:", "    pass"]
        return Code(lines, siblings.paths)

    def failing_gather(self, place: Place) -> Code:
        """Leave branches running when `gather` raises. They must still finish."""
        if place.suffix:  # They would see a later value of the loop's variable.
            return self.concurrent(place)
        return self._around_failure(place, "gather", *self._functions(replace(place, may_wait=False), 2))

    # Choices

    def branch(self, place: Place) -> Code:
        self._choices.add("branch")
        return self._either(place, "unrecorded_value()")

    def compensation(self, place: Place) -> Code:
        self._choices.add("exception")
        before, after = self._block(replace(place, may_raise=False)), self._block(replace(place, may_raise=False))
        body = Code([*before.lines, f"raise_once({_quoted(self._site('b', place))})", *after.lines])
        undo = self._block(place)
        if self._random.random() < 0.6:
            undo = self._join([undo, Code(["raise"], RAISES)])
        return Code([*body.under("try:"), *undo.under("except Bug:")], _then(before.paths, after.paths | undo.paths))

    def timeout(self, place: Place) -> Code:
        self._choices.add("timeout")
        body = self._block(replace(place, may_raise=False))
        late, in_time = self._block(place), self._block(place)
        timed = Code(body.under(f"async with asyncio.timeout({self._random.choice(TIMEOUTS_SECONDS)}):"))
        lines = [*timed.under("try:"), *late.under("except TimeoutError:"), *in_time.under("else:")]
        return Code(lines, _then(_cut_short(body.paths), late.paths) | _then(body.paths, in_time.paths))

    def deadline(self, place: Place) -> Code:
        self._choices.add("timeout")
        (name,), body = self._functions(place, 1)
        late, in_time = self._block(place), self._block(place)
        condition = f"await is_in_time({name}, {self._random.choice(TIMEOUTS_SECONDS)})"
        lines = [*body.lines, *in_time.under(f"if {condition}:"), *late.under("else:")]
        return Code(lines, _then(_cut_short(body.paths), late.paths) | _then(body.paths, in_time.paths))

    def race(self, place: Place) -> Code:
        self._choices.add("race")
        ((first,), one), ((second,), other) = self._functions(place, 1), self._functions(place, 1)
        won, lost = self._block(place), self._block(place)
        lines = [*one.lines, *other.lines, *won.under(f"if await is_faster({first}, {second}):"), *lost.under("else:")]
        paths = _then(one.paths, _cut_short(other.paths), won.paths)
        return Code(lines, paths | _then(other.paths, _cut_short(one.paths), lost.paths))

    def failing_group(self, place: Place) -> Code:
        self._choices.add("cancelled group")
        names, siblings = self._functions(place, 2)
        return self._around_failure(place, "in_failing_group", names, Code(siblings.lines, _cut_short(siblings.paths)))
