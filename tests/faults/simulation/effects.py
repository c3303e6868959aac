"""The workload for `Journal` and `AsyncJournal`, and the checks of what their calls return."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from operator import attrgetter, methodcaller
from typing import Any, Final

import msgspec

import journal
from journal import Accepted, Committed, Intent, Settled, Uncertain
from journal._base.codec.keys import encode_key
from journal._base.format.records import ACCEPTED, UNCERTAIN, OperationRecord, StepRecord
from tests.faults.simulation.processes import current_call
from tests.faults.simulation.providers import Provider
from tests.faults.simulation.scheduler import ViolationError
from tests.faults.simulation.simulation import EFFECT_ERRORS, Events, Simulation
from tests.support.stubs import Boom

STREAMS: Final = ("orders", "mails")
_identity: Final = attrgetter("stream", "op_id", "sequence")


class EffectSimulation(Simulation):
    """Appends operations, and runs their effects both directly and through `recover`."""

    name = "effects"
    event_probabilities: tuple[float, ...] = (0.05, 0.1, 0.3)

    def set_up(self) -> Events:
        self._op_ids = [f"op-{number}" for number in range(self.random.choice((1, 2, 6)))]
        for op_id in self._op_ids:
            for stream in STREAMS:
                for index in range(self.random.choice((0, 1, 1, 2, 3)) or not self.providers):
                    self.add_provider((stream, op_id, index))
        for stream in STREAMS if self.chance(0.5) else ():
            self.append(stream, self._op_ids)
        return {
            self.interrupt: (0, 2, 20),
            self._clear: (0, 0, 2),
            self.restore: (0, 0, 1),
        }

    def providers_of(self, operation: Any) -> list[Provider]:
        """Return the providers of an operation's effects, in order."""
        providers: list[Provider] = []
        while provider := self.providers.get((operation.stream, operation.op_id, len(providers))):
            providers.append(provider)
        return providers

    def start_random_call(self) -> None:
        self.random.choices((self._append_some, self._effect, self._recover, self._step), (1, 3, 2, 1))[0]()

    def _append_some(self) -> None:
        if self.chance(0.2):
            op_id = self.random.choice(self._op_ids)
            self._start_append(methodcaller("append_across", [(stream, op_id, {"id": op_id}) for stream in STREAMS]))
            return
        self.append(
            self.random.choice(STREAMS),
            self.random.choices(self._op_ids, k=self.random.choice((1, 1, 3))),
            actor="other" if self.chance(0.05) else "",
            expected=self.random.randint(0, 6) if self.chance(0.1) else None,
        )

    def append(self, stream: str, op_ids: list[str], **options: Any) -> None:
        """Start a call that appends some events."""
        self._start_append(methodcaller("append_all", stream, [(op_id, {"id": op_id}) for op_id in op_ids], **options))

    def _start_append(self, append: methodcaller) -> None:
        def check(results: list[Committed]) -> None:
            records = [self.audit.at(result.position).record for result in results]
            stored = [(_identity(record), record.at) for record in records]
            returned = [(_identity(result), result.at_ns) for result in results]
            self.check(returned == stored, "append returned a wrong result", results)

        self.start("append", append, check, (journal.IdentityConflictError, journal.SequenceConflictError))

    def _effect(self) -> None:
        provider = self.any_provider()
        key = provider.key

        def check(result: Any) -> None:
            events, first_head = self.audit.events[key], current_call.get().first_head
            current = max(sum(row.position <= first_head for row in events) - 1, 0)
            outcomes: list[Any] = []
            for entry in (row.record for row in events[current:]):
                if entry.phase is ACCEPTED:
                    proof = msgspec.json.decode(entry.proof)
                    outcomes.append(proof if provider.deduplicates else Accepted(proof, entry.via.label))
                elif entry.phase is UNCERTAIN and not provider.deduplicates:
                    outcomes.append(Uncertain())
            self.check(result in outcomes, "result was not on record during the call", key, result)

        if provider.is_bare:  # Only an `Intent` can declare nothing.
            self._recover()
        elif not provider.deduplicates:
            timing = {"grace": provider.grace, "run_timeout": provider.run_timeout}
            call = methodcaller("effect", key, run=provider.run, reconcile=provider.reconcile, **timing)
            self.start("effect", call, check, EFFECT_ERRORS)
        elif provider.lookup:  # Only an `Intent` has both a window and `reconcile`.
            self._recover()
        else:
            options = {"retry_failed": self.chance(0.9), "idempotent": provider.idempotent}
            call = methodcaller("run_effect", key, provider.run, **options)
            self.start("run_effect", call, check, (*EFFECT_ERRORS, Boom, journal.NotPerformed))

    def _step(self) -> None:
        key = f"step-{self.random.randrange(3)}"

        def body() -> int:
            self.may_raise()
            return self.steps

        def check(result: int) -> None:
            stored = [int(row.record.value) for row in self.audit.rows(StepRecord) if row.record.key == encode_key(key)]
            self.check(stored == [result], "step returned a wrong result", key)

        self.start("step", methodcaller("step", key, body), check, (Boom,))

    def _clear(self) -> None:
        key = self.any_provider().key
        errors = (
            journal.errors.EffectInFlightError,
            journal.errors.EffectConflictError,
        )  # the second for a known duplicate
        self.start("clear", lambda j: j.clear_effect(key, reason=repr(current_call.get())), errors=errors)

    def _recover(self) -> None:
        choose = self.random.choice
        after = choose(self.audit.positions) if self.chance(0.3) else 0
        recovery = Recovery(self, after, stream=choose((None, None, choose(STREAMS))))
        if self.chance(0.5):
            recovery.options["on_unresolved"] = recovery.on_unresolved
            recovery.stops_if_uncertain = {key for key in self.providers if self.chance(1 / 3)}
        self.start("recover", recovery.run, recovery.check, (Boom,))

    def recover_and_check(self) -> None:
        operations = self.audit.rows(OperationRecord)
        providers = [provider for row in operations for provider in self.providers_of(row.record)]
        if self.awaits_confirmation():
            for provider in providers:
                provider.allowed += not provider.lookup  # Without logs, only a lookup finds a lost attempt.
            self.finish(
                "confirm",
                lambda j: j.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored"),
                is_sync=True,
            )

        stops = set()
        while (first := self.finish("recover", (recovery := Recovery(self)).run)).stopped:
            key, error = first.stopped.key, first.stopped.error
            provider, reason = self.providers[key], getattr(error, "reason", None)
            if reason == "too-early" and (key, error.retry_at) not in stops:
                stops.add((key, error.retry_at))
                self.clock_offset += provider.grace
            elif reason == "proof-rejected" and not provider.lookup:
                resolve = partial(_accept, key, provider.proof, self.audit.position(key))
                self.finish("resolve", resolve, is_sync=True)
            elif first.stopped.reason == "uncertain" and provider.is_bare and self.resolve_bare_doubts():
                self.drain(self.checked_step)
            else:
                raise ViolationError(f"recovery stopped without a fault: {first.stopped}")
        self.check(first == (operations[-1].position if operations else 0), "recovery ended early", first)
        self.check(recovery.seen == {row.position: _identity(row.record) for row in operations}, "operation was lost")
        for provider in providers:
            self.audit.check_settled(provider.key)

        before = len(self.audit.log), [provider.requests for provider in providers]
        second = self.finish("recover", Recovery(self).run)
        after = len(self.audit.log), [provider.requests for provider in providers]
        is_same = second == first and second.reused + second.uncertain == len(providers)
        self.check(is_same and before == after, "second recovery did something", second)


class Recovery:
    """One call of `recover`, with its callbacks.

    Attributes:
        stops_if_uncertain: The keys whose intents have `on_uncertain="stop"` in this call. The others have "continue",
            unless they are bare.
    """

    def __init__(self, sim: EffectSimulation, after: int = 0, **options: Any) -> None:
        self.options = {"concurrency": sim.random.choice((1, 1, 2, 4)), **options}
        if self.options["concurrency"] == 4:  # There are too few streams to keep that many workers busy.
            self.options["ordered_by"] = None
        self.seen: dict[int, Any] = {}
        self.stops_if_uncertain: set[Any] = set()
        self._sim = sim
        self._after = after
        self._answers: dict[Any, str] = {}
        # An iterator reports an orphan if a direct call or `clear_effect` has changed the order of the effects.
        self._is_lazy = sim.has_faults and sim.chance(0.3)

    def run(self, j: Any) -> Any:
        """Call `recover`."""
        if "on_unresolved" in self.options:
            current_call.get().answers = self._answers
        return j.recover(self._after, intents=self._intents, **self.options)

    def check(self, settled: Settled) -> None:
        """Check that all effects through the cursor are done, and that a stop is at the next event."""
        sim = self._sim
        after = max((row.position for row in sim.audit.through(self._after)), default=0)  # A restore may have lost it.
        sim.check(settled >= after, "cursor went back", settled)
        for row in sim.audit.rows(OperationRecord):
            if row.position <= after or self.options["stream"] not in (None, row.record.stream):
                continue
            if row.position > settled:
                sim.check(not settled.stopped or settled.stopped.position == row.position, "wrong stop", settled)
                break
            for provider in sim.providers_of(row.record):
                sim.check(self._is_done(provider.key), "cursor is past an unsettled effect", provider.key, settled)

    def _is_done(self, key: Any) -> bool:
        has_settled = self._sim.audit.has_settled(key, stops_if_uncertain=key in self.stops_if_uncertain)
        return has_settled and self._answers.get(key) != "skip"

    def _intents(self, committed: Committed) -> Iterable[Intent]:
        self._sim.may_raise()
        self.seen[committed.position] = _identity(committed)
        intents = [self._intent(provider) for provider in self._sim.providers_of(committed)]
        return self._iterate(intents) if self._is_lazy else intents

    def _intent(self, provider: Provider) -> Intent:
        if provider.key in self.stops_if_uncertain and not provider.is_bare:
            return msgspec.structs.replace(provider.intent, on_uncertain="stop")
        return provider.intent

    def _iterate(self, intents: list[Intent]) -> Iterator[Intent]:
        for intent in intents:
            self._sim.may_raise()
            yield intent
            is_done = self._is_done(intent.key) or current_call.get().process.is_killed
            self._sim.check(is_done, "iterator advanced past an unsettled effect", intent.key)

    def on_unresolved(self, intent: Intent, _: Any) -> str:
        """Answer at random."""
        self._sim.may_raise()
        self._answers[intent.key] = self._sim.random.choice(["retry"] * 6 + ["skip"])
        return self._answers[intent.key]


def _accept(key: Any, proof: object, position: int, j: Any) -> None:
    j.admin.resolve(key, Accepted(proof), expected_position=position, actor="ann", reason="checked")
