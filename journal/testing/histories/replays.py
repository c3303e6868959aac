"""Passes on what `intents` yields, and checks that it takes the same path in every replay of an event."""

from __future__ import annotations

import copy
from collections.abc import AsyncIterator, Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from journal import Committed, Execute, Intent, Key, Refused
from journal.testing.histories.history import History
from journal.testing.histories.meanwhile import Meanwhile
from journal.testing.histories.network import Network
from recovery.chains import ChainedIntent

_END: Final = "nothing more"
"""Takes the place of a key at the end of a path."""


@dataclass
class Turn:
    """One call of `intents` for an event, with the handlers that follow.

    Attributes:
        known_path: The keys of the steps that the event's turns have reached so far. All its turns share this list.
        path: The keys that this turn has reached.
        copies: Each intent with its disturbed copy, by the intent's `id`, which can't be reused while it is kept here.
    """

    history: History
    network: Network
    meanwhile: Meanwhile
    event: Committed
    known_path: list[Key]
    path: list[Key] = field(default_factory=list)
    copies: dict[int, tuple[Intent, Intent]] = field(default_factory=dict)

    def watch(self, function: Callable[[Any], object], argument: object) -> Any:
        """Call `intents` or a handler, and return its steps with the surprises in place."""
        steps = self.history.call(function, argument)
        if isinstance(steps, AsyncIterator):
            steps = iter(partial(self.history.call, anext, steps, _END), _END)
        if not isinstance(steps, Iterable):
            return steps  # The journal has the best message for this mistake, and for that of a step's type.
        return self._watch_steps(iter(steps))

    def _watch_steps(self, steps: Iterator[object]) -> Generator[object, None, object]:
        while True:
            try:
                step = next(steps)
            except StopIteration as end:
                self._reach(_END)
                return end.value  # The journal checks that it has no intents.
            if isinstance(step, Execute):
                yield from self._watch_command(step)
            elif isinstance(step, Intent):
                yield self._watch_intent(step)
            else:
                yield step

    def _watch_intent(self, intent: Intent) -> Intent:
        self._reach(intent.key)
        self.network.tell_if_expired(intent.key)
        if id(intent) not in self.copies:  # The journal recognizes a handler's repeat of a step by its identity.
            disturbed = self.network.disturb(intent, self.meanwhile)
            watched = replace(disturbed, on_permanent_failure=self._watched(intent.on_permanent_failure))
            if isinstance(watched, ChainedIntent):  # `path` must only have the steps whose turn has come.
                watched = replace(watched, has_next=False)
            self.copies[id(intent)] = intent, watched
        return self.copies[id(intent)][1]

    def _watch_command(self, command: Execute) -> Iterator[Execute]:
        is_new = len(self.path) == len(self.known_path)
        self._reach(self.event.effect_key("The command", command.name))
        watched = copy.copy(command)
        watched.on_refused = self._watched(command.on_refused)
        yield watched
        if is_new:
            self.meanwhile.interrupt(f"after the command {command.name}")

    def _watched(self, handler: Any) -> Any:
        return partial(self._call_handler, handler) if callable(handler) else handler

    def _call_handler(self, handler: Callable[[Any], object], error: Exception) -> Any:
        is_first_call = self.path == self.known_path
        if is_first_call:
            ending = "is refused" if isinstance(error, Refused) else "has failed for good"
            self.history.say(f"{self.history.names[self.path[-1]]} {ending}")
        return self.watch(handler, error)

    def _reach(self, key: Key) -> None:
        """Note the next step, which must be the one that earlier turns have taken here."""
        names = self.history.names
        if key not in names:
            self._add_name(key)
        if len(self.path) == len(self.known_path):
            self.known_path.append(key)
        known = self.known_path[len(self.path)]
        self.path.append(key)
        if key != known:
            problem = (
                f"`intents` has changed its answer for {self.event.data!r}. At first, the next item was "
                f"{names[known]!r}, but in a replay it is {names[key]!r}. Base your decisions only on the event, "
                "on the results of earlier effects and on `j.step`."
            )
            self.history.fail(AssertionError(problem))

    def _add_name(self, key: Key) -> None:
        history = self.history
        name = short_name = self._short_name_of(key)
        if short_name in history.short_names.values():
            name = f"{short_name} (for event {self.event.sequence} of {self.event.stream})"
        history.short_names[key] = short_name
        history.names[key] = name

    def _short_name_of(self, key: Key) -> str:
        """Return "book hotel" for `event.effect_key("book", "hotel")`, and all the parts of any other key."""
        parts = key if isinstance(key, tuple) else (key,)
        prefix = (self.event.stream, self.event.epoch, self.event.op_id)
        if parts[: len(prefix)] == prefix:
            parts = parts[len(prefix) :]
        return " ".join(map(str, parts))
