"""The connection to the providers, which can lose requests and responses but never invents an answer."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from typing import Any

from msgspec.structs import replace

from journal import Intent, Key, NotPerformed
from journal.testing.histories.history import History
from journal.testing.histories.meanwhile import Meanwhile


class Fault(StrEnum):
    """What can go wrong with an attempt, as the story tells it."""

    UNSENT = "fails before it is sent"
    LOST_REQUEST = "times out and never arrives"
    LOST_RESPONSE = "arrives, but its response is lost"
    DOWN = "keeps failing for longer than its give_up_after"


@dataclass
class Effect:
    """The truth about one effect, of which the journal only knows a part.

    Attributes:
        intent: The application's own intent, at its first attempt.
        results: What the provider has answered each time that it succeeded.
        is_down: Whether its attempts fail until its `give_up_after` has passed.
        awaits_lookup: Whether it has a lookup, which hasn't answered since the latest attempt.
    """

    intent: Intent
    results: list[object] = field(default_factory=list)
    is_down: bool = False
    awaits_lookup: bool = False


@dataclass
class Network:
    """Stands between the journal and the functions of each intent. `effects` has those that were attempted."""

    history: History
    effects: dict[Key, Effect] = field(default_factory=dict)

    def disturb(self, intent: Intent, meanwhile: Meanwhile) -> Intent:
        """Return a copy of an intent whose functions are subject to surprises, and add to the story."""
        functions: dict[str, Any] = {}
        # Whatever isn't a function stays as it is. It's either "repeat", or a mistake that the journal will report.
        if callable(intent.run):
            functions["run"] = partial(self._attempt, intent, meanwhile)
        if callable(intent.reconcile):
            functions["reconcile"] = partial(self._look_up, intent, intent.reconcile)
        if callable(intent.give_up_if):
            functions["give_up_if"] = partial(self._is_unwanted, intent, intent.give_up_if)
        return replace(intent, **functions)

    def _attempt(self, intent: Intent, meanwhile: Meanwhile) -> object:
        name = self.history.names[intent.key]
        effect = self.effects.setdefault(intent.key, Effect(intent))
        effect.awaits_lookup = callable(intent.reconcile)
        if intent.permanent:
            self.history.declinable.add(name)
        permanent = tuple(intent.permanent) if isinstance(intent.permanent, Iterable) else intent.permanent
        fault = self._choose_fault(effect, name)
        try:
            if fault is None:
                return self._send(effect, intent, name)
            if fault is Fault.LOST_RESPONSE:
                self._send(effect, intent, f"Unknown to the journal, {name}")
        except permanent:
            self.history.declined.add(name)
            if fault is None:  # A decline can be lost like any other response.
                raise
        finally:
            meanwhile.interrupt(f"during {name}")
        if fault in (Fault.UNSENT, Fault.DOWN):
            raise NotPerformed(fault.value)
        raise TimeoutError(fault.value)

    def _choose_fault(self, effect: Effect, name: str) -> Fault | None:
        if effect.is_down:
            return Fault.DOWN
        faults = [Fault.UNSENT, Fault.LOST_REQUEST, Fault.LOST_RESPONSE]
        if effect.intent.give_up_after and not effect.results:
            faults.append(Fault.DOWN)
        fault = self.history.choose({each: f"{name} {each}" for each in faults})
        effect.is_down = fault is Fault.DOWN
        return fault

    def _send(self, effect: Effect, intent: Intent, subject: str) -> object:
        result = self._call_and_tell(intent.run, subject)
        effect.results.append(result)
        return result

    def _look_up(self, intent: Intent, reconcile: Callable[[], object]) -> object:
        subject = f"the lookup of {self.history.names[intent.key]}"
        effect = self.effects.setdefault(intent.key, Effect(intent))
        if self.history.choose({True: f"{subject} fails"}):
            raise ConnectionError("the lookup fails")
        result = self._call_and_tell(reconcile, subject)
        # Only a lookup that has returned counts as asked. One that always raises is a bug, which no operator may hide.
        effect.awaits_lookup = False
        return result

    def _is_unwanted(self, intent: Intent, give_up_if: Callable[[], object]) -> object:
        answer = self.history.call(give_up_if)
        if answer is True:
            self.history.say(f"{self.history.names[intent.key]} is no longer wanted")
        return answer

    def _call_and_tell(self, function: Callable[[], object], subject: str) -> object:
        try:
            result = self.history.call(function)
        except Exception as error:
            self.history.say(f"{subject} raises {error!r}")
            if isinstance(error, AssertionError):  # A fake has caught the application doing something wrong.
                self.history.fail(error)
            raise
        self.history.say(f"{subject} returns {result!r}")
        return result
