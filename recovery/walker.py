"""Walks the operations after a cursor and applies the recovery policies to their effects.

`Walker` has the rules, and a subclass implements the abstract methods that access the journal. Most methods are
generators, which yield I/O requests that `Walker` forwards to its caller.

To *plan* an operation is to call `intents` for it and look up the effects' keys. This is done ahead, a page at a time.
If planning ahead raises, it is repeated when recovery reaches that operation. An iterator from `intents` is only
advanced after the previous effect has settled, because its code may depend on that effect.

An effect is *passed* if `on_unresolved` answered "pass": recovery leaves it unsettled and goes to the next operation.
"""

from __future__ import annotations

import abc
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from typing import Any, Final, TypeVar

import msgspec

from recovery.intents import Intent, Key, Settled, Stop
from recovery.window import Window

T = TypeVar("T")
Steps = Generator[Any, Any, T]
_Stop = tuple[Key, str, BaseException | None]

ANSWERS: Final = {"on_unresolved": ("retry", "skip", "pass"), "on_uncertain": ("stop", "accept")}
_SUCCESSES: Final = ("ran", "reused", "reconciled")
_END: Final = object()


class HaltedError(Exception):
    """Raised to end an operation because an earlier one has stopped."""


class PlannedEffect(msgspec.Struct):
    """An effect that `intents` returned for an operation.

    Attributes:
        call: The journal's validated form of the intent. It has `encoded_key`, `guarantee` and `request`.
        is_accepted: Whether `prefetch` found the effect already accepted, so that it need not run.
    """

    intent: Intent
    call: Any
    is_accepted: bool = False


class Operation(msgspec.Struct):
    """An operation with its effects, and the progress of recovering them.

    Attributes:
        iterator: Yields the intents, unless `intents` returned a sequence.
        unfinished: The encoded keys of its effects that were unfinished or passed when recovery started.
        outcomes: For each effect that is done, the counter of `Settled` to increase, such as "ran".
    """

    committed: Any
    effects: list[PlannedEffect] = []
    iterator: Iterator[Any] | None = None
    unfinished: Sequence[bytes] = ()
    outcomes: list[str] = []
    is_settled: bool = False


class Status(msgspec.Struct, frozen=True):
    """The status of an effect.

    Attributes:
        name: "new", "unfinished", a counter of `Settled` such as "ran", or a `Stop.reason` such as "failed".
        record: The `EffectRecord` to pass to the `on_unresolved` or `on_uncertain` callback.
        error: The exception that a direct call would raise.
    """

    name: str
    record: Any = None
    error: BaseException | None = None


class Walker(abc.ABC):
    """The state and the control flow of one call of `Journal.recover`."""

    def __init__(
        self,
        cursor: int,
        concurrency: int,
        intents: Callable[[Any], Any],
        policies: dict[str, Any],
        progress: Callable[..., Any] | None,
    ) -> None:
        self.window = Window(cursor, concurrency)
        self._is_concurrent = concurrency > 1
        self._intents = intents
        self._policies = policies
        self._progress = progress
        self._plans_ahead = False  # There are no keys to look up ahead until `intents` returns a sequence.
        self._unplanned: list[Any] = []
        self._planned: deque[Operation] = deque()

    def walk(self) -> Steps[Settled]:
        """Settle operations until the end or the first stop."""
        window, planned = self.window, self._planned
        position = window.cursor
        try:
            while not window.halts:
                if window.running and window.is_full():
                    yield from self._join_one()
                    continue
                if not planned:
                    error = yield from self._plan_page()
                    if not planned:
                        if error is not None:
                            window.halt(position + 1, error)
                        break
                operation = planned.popleft()
                position = operation.committed.position
                window.start(position)
                if not operation.is_settled:
                    if self._is_concurrent:
                        yield from self.spawn(self._run(operation), operation)
                        continue
                    yield from self._run(operation)
                yield from self._end(operation)
            while window.running:
                yield from self._join_one()
        except BaseException as interrupt:
            window.halt(-1, interrupt)
            if not isinstance(interrupt, GeneratorExit):
                yield from self._withdraw_planned()
            raise
        yield from self._withdraw_planned()
        settled = window.result()
        if self._progress is not None:
            yield from self.report(self._progress, is_last=True)
        return settled

    def _join_one(self) -> Steps[None]:
        operation, error = yield from self.join()
        if error is not None:
            self.window.halt(operation.committed.position, error)
        yield from self._end(operation)

    def _end(self, operation: Operation) -> Steps[None]:
        """Count an operation that has ended, and report the cursor if that has advanced."""
        position = operation.committed.position
        self.window.end(position, operation.outcomes, operation.is_settled)
        if self._progress is not None and self.window.cursor >= position:
            try:
                yield from self.report(self._progress, is_last=False)
            except Exception as error:  # noqa: BLE001 - raised once the running operations have ended
                self.window.halt(self.window.cursor, error)
                self._progress = None

    def _withdraw_planned(self) -> Steps[None]:
        while self._planned:
            yield from self.withdraw(self._planned.popleft().effects)

    def _plan_page(self) -> Steps[Exception | None]:
        """Plan more operations. Return the exception that prevented planning the rest of the page, if any."""
        results: list[Any] = []
        operations: list[Operation] = []
        failure = None
        try:
            self._unplanned = self._unplanned or (yield from self.read_page())
            yield from self.call_each(self._intents, self._unplanned[: None if self._plans_ahead else 1], results)
        except Exception as error:  # noqa: BLE001 - raised in its turn
            failure = error
        try:
            operations.extend(map(self._plan, self._unplanned, results))
        except Exception as error:  # noqa: BLE001 - raised in its turn
            failure = error
        if not operations:
            return _with_note(failure, self._unplanned[0]) if failure and self._unplanned else failure

        del self._unplanned[: len(operations)]
        self._plans_ahead = operations[-1].iterator is None
        yield from self.prefetch(operations)
        for operation in operations:
            if operation.iterator is not None or operation.unfinished:
                continue
            if all(effect.is_accepted for effect in operation.effects):
                operation.outcomes += ("reused",) * len(operation.effects)
                operation.is_settled = True
        self._planned += operations
        return failure

    def _plan(self, committed: Any, intents: Any) -> Operation:
        if isinstance(intents, Sequence):
            operation = Operation(committed)
            seen: dict[bytes, Any] = {}
            for intent in intents:
                self._add(operation, intent, seen)
            return operation
        if not isinstance(intents, Iterable):
            raise TypeError(
                f"intents must return an iterable of Intent, not {type(intents).__name__}; "
                "return an empty list for an operation without effects"
            )
        return Operation(committed, iterator=iter(intents))

    def _add(self, operation: Operation, intent: Any, seen: dict[bytes, Any]) -> None:
        """Add an intent to `operation`, unless `seen` has the same key with the same guarantee and request."""
        if not isinstance(intent, Intent):
            raise TypeError(f"intents must return Intent objects, not {type(intent).__name__}")
        call = self.prepare(intent, operation.committed.position)
        first = seen.setdefault(call.encoded_key, call)
        if first is call or first.guarantee != call.guarantee or call.request not in (None, first.request):
            operation.effects.append(PlannedEffect(intent, call))

    def _run(self, operation: Operation) -> Steps[None]:
        stop: _Stop | BaseException | None
        try:
            stop = yield from self._settle_effects(operation)
        except BaseException as failure:  # noqa: BLE001 - raised once the running operations have ended
            stop = failure
        operation.is_settled = stop is None
        if stop is not None:
            yield from self._stop(operation, stop)

    def _stop(self, operation: Operation, stop: _Stop | BaseException) -> Steps[None]:
        committed = operation.committed
        if isinstance(stop, GeneratorExit):
            raise stop
        if isinstance(stop, tuple):
            self.window.halt(committed.position, Stop(committed.position, committed.stream, committed.op_id, *stop))
        elif not isinstance(stop, HaltedError):
            self.window.halt(committed.position, stop)
        operation.iterator = None  # Finalize the application's generator now, not when the error is dropped.
        yield from self.withdraw(operation.effects)

    def _settle_effects(self, operation: Operation) -> Steps[_Stop | None]:
        """Settle an operation's effects in order. If an effect stops recovery, return `(key, reason, error)`."""
        effects, is_lazy = operation.effects, operation.iterator is not None
        seen: dict[bytes, Any] = {}
        if operation.unfinished and not is_lazy and (orphan := (yield from self.find_orphan(operation))):
            return orphan, "orphaned", None

        index = 0
        while index < len(effects) or (is_lazy and (yield from self._pull(operation, seen))):
            effect = effects[index]
            index += 1
            if effect.is_accepted:
                operation.outcomes.append("reused")
                continue
            self.check_halted(operation.committed.position)
            status = following = None
            if self._policies["on_unresolved"] == "retry" and not is_lazy:
                following = yield from self._next_to_start(effects, index)
            else:
                status = yield from self.look_up(effect)
                if is_lazy and status.name == "new" and (orphan := (yield from self.find_orphan(operation))):
                    return orphan, "orphaned", None
                if status.name in ("new", "unfinished"):
                    answer = yield from self._ask("on_unresolved", operation, effect, status)
                    if answer == "skip":
                        return effect.intent.key, "skipped", None
                    if answer == "pass":
                        yield from self.mark_passed(effect)
                        operation.outcomes.append("passed")
                        return None
                    status = None
            if status is None:
                status = yield from self.settle(effect, following)

            if status.name in _SUCCESSES:
                operation.outcomes.append(status.name)
                continue
            if status.name == "uncertain":
                operation.outcomes.append("uncertain")
                is_acknowledged = status.record.via == "resolve"
                if is_acknowledged or (yield from self._ask("on_uncertain", operation, effect, status)) == "accept":
                    continue
            return effect.intent.key, status.name, status.error

        if operation.unfinished:
            if is_lazy and (orphan := (yield from self.find_orphan(operation))):
                return orphan, "orphaned", None
            yield from self.unmark_passed(operation)
        return None

    def _pull(self, operation: Operation, seen: dict[bytes, Any]) -> Steps[bool]:
        """Add the next effect from an operation's iterator. Return whether there was one."""
        count = len(operation.effects)
        while len(operation.effects) == count:
            self.check_halted(operation.committed.position)
            try:
                intent = yield from self.call(next, operation.iterator, _END)
                if intent is _END:
                    return False
                self._add(operation, intent, seen)
            except Exception as error:
                _with_note(error, operation.committed)
                raise
        return True

    def _next_to_start(self, effects: list[PlannedEffect], start: int) -> Steps[PlannedEffect | None]:
        """Return the next effect to run, from `effects[start:]` or a later operation, or `None` if that is unknown.

        Its intent can be committed together with the outcome of the current effect, which saves a commit.
        """
        for index in range(start, len(effects)):
            if not effects[index].is_accepted:
                return effects[index]
        if self._is_concurrent:
            return None
        if not self._planned:
            yield from self._plan_page()
        for operation in self._planned:
            if operation.iterator is not None or operation.unfinished:
                break
            for effect in operation.effects:
                if not effect.is_accepted:
                    return effect
        return None

    def _ask(self, name: str, operation: Operation, effect: PlannedEffect, status: Status) -> Steps[str]:
        answer = self._policies[name]
        if not isinstance(answer, str):
            self.check_halted(operation.committed.position)
            answer = yield from self.call(answer, effect.intent, status.record)
            if not isinstance(answer, str) or answer not in ANSWERS[name]:
                choices = ", ".join(ANSWERS[name])
                raise ValueError(f"{name} must return one of {choices} for {effect.intent.key!r}, not {answer!r}")
            self.check_halted(operation.committed.position)
        return answer

    def check_halted(self, position: int) -> None:
        """Raise `HaltedError` if the operation at a position may start no more effects."""
        if self.window.is_halted(position):
            raise HaltedError

    @abc.abstractmethod
    def read_page(self) -> Steps[list[Any]]:
        """Return the next operations, or `[]` at the end. If a read fails, all later calls raise the same error."""

    @abc.abstractmethod
    def prepare(self, intent: Intent, position: int) -> Any:
        """Validate an intent of the operation at a position, and return the value for `PlannedEffect.call`."""

    @abc.abstractmethod
    def prefetch(self, operations: list[Operation]) -> Steps[None]:
        """Look up the operations' effects together, and set `Operation.unfinished` and `PlannedEffect.is_accepted`."""

    @abc.abstractmethod
    def look_up(self, effect: PlannedEffect) -> Steps[Status]:
        """Return an effect's current status: "new", "unfinished", "reused" or "uncertain"."""

    @abc.abstractmethod
    def settle(self, effect: PlannedEffect, following: PlannedEffect | None) -> Steps[Status]:
        """Reuse, run or reconcile `effect`. A successful run's commit may include the intent of `following`.

        Only errors that are not specific to the effect are raised.
        """

    @abc.abstractmethod
    def withdraw(self, effects: list[PlannedEffect]) -> Steps[None]:
        """Record "not-started" for each of `effects` whose intent was committed in advance, but that never ran."""

    @abc.abstractmethod
    def find_orphan(self, operation: Operation) -> Steps[Key | None]:
        """Return the key of an orphaned effect: one that is unfinished and is not among the operation's effects."""

    @abc.abstractmethod
    def mark_passed(self, effect: PlannedEffect) -> Steps[None]:
        """Record that `on_unresolved` answered "pass" for an effect, so that its operation cannot be compacted."""

    @abc.abstractmethod
    def unmark_passed(self, operation: Operation) -> Steps[None]:
        """Undo `mark_passed` for an operation whose effects have now settled, so that it can be compacted."""

    @abc.abstractmethod
    def call(self, function: Callable[..., Any], *arguments: Any) -> Steps[Any]:
        """Call an application's function."""

    @abc.abstractmethod
    def call_each(self, function: Callable[[Any], Any], items: list[Any], results: list[Any]) -> Steps[None]:
        """Call an application's function for each item, appending to `results`."""

    @abc.abstractmethod
    def report(self, progress: Callable[..., Any], *, is_last: bool) -> Steps[None]:
        """Report the cursor to a progress callback."""

    @abc.abstractmethod
    def spawn(self, steps: Steps[None], operation: Operation) -> Steps[None]:
        """Start settling an operation concurrently."""

    @abc.abstractmethod
    def join(self) -> Steps[tuple[Operation, BaseException | None]]:
        """Wait for any operation that `spawn` started to end. Return `(operation, its exception or None)`."""


def _with_note(error: Exception, committed: Any) -> Exception:
    error.add_note(
        f"raised for the intents of operation {committed.op_id!r} in stream {committed.stream!r} "
        f"(position {committed.position})"
    )
    return error
