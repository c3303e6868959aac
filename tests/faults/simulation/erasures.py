"""The workload in which an operator erases streams while other processes walk them, and its check of the log."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from operator import methodcaller
from typing import Any, Final

import pytest

from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal._base.format.records import INTENT, OperationRecord, StoredEffectEvent, is_erased
from journal._base.storage import Receipt, StoredRow
from journal._engine.consumers.repairs.cursor_actions import is_dismissed
from journal._engine.log.cursors import read_row
from journal._ops.retention import erasure
from journal.errors import EffectConflictError, InvalidCompactionError
from tests.faults.simulation.processes import Process
from tests.faults.simulation.runs import RunSimulation
from tests.faults.simulation.simulation import Events, Simulation, consumer_call
from tests.faults.simulation.tenants import SIGNED

CURSOR: Final = "mails"
STREAMS: Final = ("ann", "bob")
RETRY: Final = Retry(initial=0.01, maximum=0.1)
REQUEST_SECONDS: Final = 0.005
REJECTIONS: Final = (InvalidCompactionError, EffectConflictError)
RACES: Final = "events erased after a walk had read them, and before their last effect"
LATER_BATCHES: Final = "such events in a later batch of their erasure"
ERASED_BEFORE: Final = "such events in a stream that was erased before"


class ErasedEvents:
    """Checks that no intent follows the erasure of its event.

    An erasure rewrites the event in place, so its place in the log is the head at the time of that commit.
    """

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._heads: dict[int, int] = {}  # by the position of an event

    def note_write(self, receipt: Receipt) -> list[int]:
        """Return the positions of the events that a commit has erased."""
        events = (each for each in receipt.write.rewrites if isinstance(each[1], OperationRecord))
        positions = [position for position, record in events if is_erased(record)]
        for position in positions:
            self._sim.log(f"event {position} is erased after position {self._sim.audit.head}")
            self._heads[position] = self._sim.audit.head
        return positions

    def note_restore(self) -> None:
        """Forget the erasures that the restored journal lacks."""
        self._heads = {position: head for position, head in self._heads.items() if self._is_still_erased(position)}

    def _is_still_erased(self, position: int) -> bool:
        (row,) = self._sim.store.read_records([position])
        return row is not None and is_erased(row.record)

    def check_record(self, row: StoredRow) -> None:
        entry = row.record
        if isinstance(entry, StoredEffectEvent) and entry.phase is INTENT:
            erased_after = self._heads.get(entry.event_position, row.position)
            self._sim.check(
                row.position <= erased_after, "intent follows its event's erasure", row.position, erased_after
            )


class ErasureSimulation(RunSimulation):
    """Each round appends some events, and then walks and erases them at the same time.

    A saved cursor keeps its unread events from being erased, so the operator first dismisses them or moves the cursor.
    Nothing protects the events of a numeric cursor.
    """

    name = "erasures"

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        super().__init__(seed, settings)
        self._fault_levels = (0.0, 0.0, 0.0, 0.0, 0.01)
        self.fault_probabilities = {"always-silent": 0, "request-fails": self.setting("request-fails", 0, 0.3)}
        self._methods = self.setting("methods", ("numeric",), ("numeric",), ("numeric", "recover", "consumer"))
        self._effect_count = self.setting("effects", 1, 2)
        self._is_lazy = self.chance(0.3)
        self._erased = ErasedEvents(self)
        self._events: dict[int, Committed] = {}
        self._in_turn: set[int] = set()  # the events whose intents a walk of this round has asked for
        self._sent: set[Any] = set()
        self._erasers: dict[str, list[Process]] = {stream: [] for stream in STREAMS}  # one entry for each batch
        self.coverage.clear()
        self.coverage.update(dict.fromkeys([RACES, LATER_BATCHES, ERASED_BEFORE], 0))

    def patch_runtime(self, patch: pytest.MonkeyPatch) -> None:
        super().patch_runtime(patch)
        patch.setattr(erasure, "_BATCH_OPERATIONS", self.setting("batch", 1, 2, 32))

    def set_up(self) -> Events:
        return {}

    def _run_with_faults(self) -> None:
        for _ in range(self.setting("rounds", 1, 2, 3)):
            self.run_command("append", self._append)
            self._in_turn.clear()
            starts = [self.start_random_call] * self.random.choice((1, 1, 2))
            starts += [partial(self._start_erasure, stream) for stream in STREAMS]
            self.random.shuffle(starts)
            for start in starts:
                start()
                self._take_steps(self.random.randrange(40))
            self._take_steps(self.random.choice((100, 400)))
            self.end_processes()

    def _take_steps(self, count: int) -> None:
        for _ in range(count):
            if self.is_idle():
                return
            self.checked_step()

    def _append(self, j: Journal) -> None:
        for stream in self.random.choices(STREAMS, k=self.random.randint(2, 6)) + list(STREAMS):
            event = j.append(stream, f"{stream}@example.com", op_id=f"mail-{len(self._events)}")
            self._events[event.position] = event

    # The service

    def start_random_call(self) -> None:
        """Start a walk in a process of its own."""
        method = self.random.choice(self._methods)
        options = {"intents": self._intents, "concurrency": self.random.choice((1, 1, 3))}
        if method == "consumer":
            call = consumer_call("consumer", CURSOR, start="beginning", retry=RETRY, **options)
        elif method == "recover":
            call = methodcaller("recover", CURSOR, start="beginning", **options)
        else:
            call = methodcaller("recover", 0, **options)
        self.start(method, call, process=self.process_type(self))

    def _intents(self, event: Committed) -> Iterable[Intent]:
        self._in_turn.add(event.position)
        intents = (
            Intent(key, partial(self._send, key), reconcile=partial(self._look_up, key)) for key in self._keys_of(event)
        )
        return intents if self._is_lazy else list(intents)

    def _keys_of(self, event: Committed) -> list[Any]:
        return [event.effect_key(f"copy-{number}") for number in range(self._effect_count)]

    def _send(self, key: Any) -> str:
        if self.injects("request-fails"):
            raise NotPerformed("connection refused")
        self.check_alive()
        self.check(key not in self._sent, "mail was sent twice", key)
        self._sent.add(key)
        self.sleep(REQUEST_SECONDS)
        return "sent"

    def _look_up(self, key: Any) -> str:
        if key not in self._sent:
            raise NotPerformed("not found")
        return "sent"

    # The operator

    def _start_erasure(self, stream: str) -> None:
        def erase(j: Journal) -> None:
            if read_row(self.store, CURSOR) is not None:
                if self.chance(0.5):
                    j.admin.dismiss_stream(CURSOR, stream, force=True, **SIGNED)
                else:
                    j.save_cursor(CURSOR, max(self._events))
            j.admin.erase_stream(stream, **SIGNED)

        self.start(
            f"erase {stream}", erase, errors=(ValueError, *REJECTIONS), is_sync=True, process=self.process_type(self)
        )

    # The checks

    def check_record(self, process: Process, row: StoredRow) -> None:
        self._erased.check_record(row)

    def check_write(self, process: Process, receipt: Receipt) -> None:
        events = [self._events[position] for position in self._erased.note_write(receipt)]
        if not events:
            return
        earlier = self._erasers[events[0].stream]
        for event in events:
            if event.position in self._in_turn and self._keys_of(event)[-1] not in self._sent:
                self.coverage[RACES] += 1
                self.coverage[LATER_BATCHES] += process in earlier
                self.coverage[ERASED_BEFORE] += any(other is not process for other in earlier)
        earlier.append(process)

    def recover_and_check(self) -> None:
        """Check that an erasure keeps no other event from running."""
        self.log("faults end")
        self.has_faults, self.stall_probability = False, 0
        settled = self.finish("recover", methodcaller("recover", 0, intents=self._intents))
        self.check(settled.stopped is None, "recovery stopped without a fault", settled.stopped)
        for row in self.store.read_records(list(self._events)):
            is_sent = self._sent.issuperset(self._keys_of(self._events[row.position]))
            # An erasure can be interrupted after the dismissal that precedes it.
            is_dropped = is_erased(row.record) or is_dismissed(self.store, CURSOR, row.position, {})
            self.check(is_sent or is_dropped, "mail was lost", row.position)
