"""Runs the shop's clients, consumers and operator, through kills, restores and jumps of the clock."""

from __future__ import annotations

import io
import re
import tempfile
from operator import methodcaller
from pathlib import Path
from typing import Any, Final

import msgspec
import structlog

from journal import Committed, Refused, SequenceConflictError
from journal._base.codec.keys import decode_key
from journal._base.format.packing import encode
from journal._base.format.records import (
    COMMAND_KEY_PART,
    REFUSAL_KEY_PART,
    OperationRecord,
    StepRecord,
    StoredEffectEvent,
)
from journal._base.format.tables import LOG_SECRET_KEY
from journal._base.primitives import holds
from journal._base.storage import Pending, Receipt, StoredRow, Write
from journal._engine.commands.execution import _RejectedError
from journal._engine.log.cursors import read_cursor
from journal._engine.logging.log_writer import EventLog
from journal._engine.timers.firing import _OutdatedError
from journal._ops.restore import lost_work
from journal.errors import EffectConflictError, InvalidOperationError
from journal.sagas.decisions import TooEarly, TooLate
from journal.values.admin import Released
from tests.faults.simulation.consumers import ATTENDANCE_STEPS, RETRIES, UNBLOCKING_STEPS_MAX
from tests.faults.simulation.processes import Call, Observer, Process, current_call
from tests.faults.simulation.scheduler import SECOND
from tests.faults.simulation.shop.plans import CANCELLABLE
from tests.faults.simulation.shop.requests import (
    ENDINGS,
    ORDER,
    Action,
    Append,
    Cancel,
    Load,
    Order,
    Request,
    Schedule,
    kind_of,
)
from tests.faults.simulation.shop.sagas import OVERRULINGS, Sagas
from tests.faults.simulation.shop.timers import (
    CLOSE_RACE_SECONDS,
    CRON,
    CRON_SECONDS,
    DAY,
    REPORTS,
    WEEK,
    CronModel,
    TimerModel,
)
from tests.faults.simulation.simulation import Events, Simulation, consumer_call
from tests.faults.simulation.tenants import SIGNED
from tests.faults.simulation.waiting import CURSOR
from tests.support.stubs import Boom

START_SECONDS: Final = 1_800_000_000
REQUESTS_MAX: Final = 40
TIMER_EVENTS: Final = ("expired", "renewed", "reminded", "lapsed")
COMMAND_EVENTS: Final = ("confirm", "close", "activate")
DELAYS: Final = (0, 30, 100, 100, 300, 300, 1_000, 25 * DAY, -WEEK + 50, -8 * DAY)
"""A negative delay is that of a timer which is imported from another system."""
DEADLINES: Final = (50, 300, 1_000)
LOG_SECRET: Final = b"secret"
LOG_SECRET_WRITE: Final = Write(rows=[(LOG_SECRET_KEY, encode(LOG_SECRET))])
JUMPS: Final = (20, 100, 100, 400, 1_000, 3 * DAY, 30 * DAY, 30 * DAY)

TOO_LATE: Final = "payments refused after the deadline"
FIRED_BY_COMMAND: Final = "timers fired by a command"
KILLS: Final = "kills with pending timers"
RESTORES: Final = "restores that changed the timers"
FORWARD: Final = "jumps of the clock forward"
BACK: Final = "jumps of the clock back"
COMPLETED: Final = "held streams released once their requests were back"
ABANDONED: Final = "held streams released by name"


class ShopProcess(Process):
    """A process whose journal knows the status of each order."""

    sim: ShopSimulation
    reducer = ORDER

    def hooks(self) -> dict[str, Any]:
        return {"validate": self.sim.validate}


class ShopSimulation(Simulation):
    """Clients set, replace and cancel timers, while consumers fire them and run the sagas of their events.

    The providers never lie, the operator records only the truth, and each restore has complete logs. Nothing therefore
    excuses a second delivery. If the effects have a grace period, the clock only jumps forward.

    Attributes:
        command_times: The `now` of the last complete run of each request in each process.
        latest_time: The latest time that the clock has ever shown, in nanoseconds.
    """

    name = "consumers"
    event_probabilities = (0.03, 0.06)
    process_type = ShopProcess
    has_delays = True
    has_timers = True
    has_old_logs = True
    rejections = (_RejectedError, _OutdatedError, Refused, TooEarly, TooLate)

    def __init__(self, seed: int, settings: dict[str, Any] | None = None) -> None:
        defaults = {"steps": 3_000, "always-silent": 0, "unstorable-result": 0, "callers": 10}
        super().__init__(seed, defaults | (settings or {}))
        self.uses_time = self.setting("time", False, False, True)
        self.clock_offset = START_SECONDS
        self._latest_seconds = 0  # the latest time from which the clock has jumped
        self.stall_probability = min(self.stall_probability, 0.02)
        self._fault_levels = (0.0, 0.0, 0.0, 0.02, 0.05)
        self.fault_probabilities["reply-lost"] = self.setting("reply-lost", 0, 0.1, 0.4)
        self.fault_probabilities["retry-throttled"] = self.setting("retry-throttled", 0, 0.3, 0.7)
        self.requests: dict[str, Request] = {}
        self.command_times: dict[tuple[Process, str], int] = {}
        self.latest_time = 0
        self._orders = [f"order-{number}" for number in range(self.setting("orders", 1, 3, 6))]
        self._cancellable: list[tuple[str, str]] = []  # the stream and the ID of each such event
        self._sent_in: dict[tuple[Process, str], int] = {}  # the step of the first call
        self._consumers: dict[Process, Call] = {}
        self._events: list[Committed[str]] = []
        self._events_read_at = 0
        self._lost_timers: list[Committed[str]] = []
        self._rejection: type[Exception] | None = None
        self._lines = io.StringIO()
        logger = structlog.wrap_logger(structlog.WriteLogger(self._lines), [structlog.processors.JSONRenderer()])
        self._event_log = EventLog(logger, Process.journal_id)
        self._old_lines = ""
        self._model = TimerModel(self)
        self._cron = CronModel(self)
        self.sagas = Sagas(self)
        counts = [TOO_LATE, FIRED_BY_COMMAND, KILLS, RESTORES, FORWARD, BACK, COMPLETED, ABANDONED]
        self.coverage.update(dict.fromkeys(counts, 0))

    @property
    def seconds(self) -> int:
        """The time on the journal's clock."""
        return self.now() // SECOND

    def set_up(self) -> Events:
        self._store_log_secret()
        self._observer = Observer(self).journal
        service: Events = {
            self._consume: (0, 8, 8),
            self._recover: (0, 2),
            self._fire_timers: (0, 3),
            self._declare_cron: (0, 2),
            self._race_deadline: (0, 6),
            self._book: (3, 10),
            self._cancel_booking: (0, 1),
        }
        operator: Events = {
            self.confirm: (6,),
            self._release: (1, 4),
            self._free_complete_streams: (2,),
            self._free_all_streams: (2, 6),
            self._fire_lost_timer: (0, 8),
            self.sagas.resolve_doubts: (3,),
            self.sagas.overrule: (0, 1),
            self._resolve: (0,),
        }
        faults: Events = {
            self._kill: (0, 1, 3),
            self._shut_down: (0, 1),
            self.interrupt: (0, 0, 2),
            self.restore: (0, 1),
            self._set_clock: (0, 1, 4),
            self._deploy: (0, 2),
            self._silence: (0,),
        }
        if "race_firing" in self._settings:  # Only the search for a planted bug needs this.
            service[self._race_firing] = ()
        return service | operator | faults

    def _store_log_secret(self) -> None:
        """Do what the first process of a journal on disk would, so that the old logs show how a command has ended."""
        self._event_log.secret = LOG_SECRET
        self.store.commit(lambda: [Pending(LOG_SECRET_WRITE)], 0)
        self.writes.append(LOG_SECRET_WRITE)

    def events(self) -> list[Committed[str]]:
        """Return the stored events."""
        if self._events_read_at != self.store.head():  # No position is used twice, even after a restore.
            self._events_read_at = self.store.head()
            self._events = list(self._observer.read())
        return self._events

    def is_held(self, stream: str) -> bool:
        """Return whether a restore holds a stream."""
        return holds.is_held(self.store, stream)

    def has_ended(self, op_id: str) -> bool:
        """Return whether an event has been cancelled or has lapsed."""
        endings = [f"{kind} {op_id}" for kind in ENDINGS]
        return any(each.data in endings for each in self.events())

    def check_deadline(self, event: Committed[str], since: int) -> None:
        """Check that an event's deadline has fired, if that has been due since a time."""
        timers = self._model.of_stream(event.stream)
        if self.uses_time and timers:  # Otherwise the clock may have gone back for a moment.
            first = timers[0]
            is_overdue = first.event == f"lapsed {event.op_id}" and max(first.due, first.first_since or 0) < since
            self.check(not is_overdue, "effect was sent after its deadline", first)

    # The clients

    def start_random_call(self) -> None:
        is_retry = self.requests and self.chance(0.9 if holds.is_restoring(self.store) else 0.3)
        if is_retry or len(self.requests) >= REQUESTS_MAX:
            self._send(self.random.choice(list(self.requests.values())))
        else:
            self._send(self._new_request(f"request-{len(self.requests)}"))

    def _new_request(self, key: str) -> Request:
        choose = self.random.choice
        order, other = choose(self._orders), choose(self._orders)
        delay = choose(DELAYS)
        due = self.seconds + delay
        expiry = Schedule(order, "expiry", f"expired {key}", choose((60, 200)), is_relative=True)
        renewal = Schedule(order, "renewal", f"renewed {key}", due)
        reminder = Schedule(other, None, f"reminded {key}", due)
        cancellation = Cancel(order, choose(("expiry", "renewal", None)))
        if self.chance(0.2):
            return Request(key, [choose((renewal, reminder, cancellation, Cancel(REPORTS, None)))], is_direct=True)
        commands: list[list[Action]] = [
            [Append(order, f"placed {key}"), expiry],
            [Append(order, f"placed {key}"), expiry, reminder],
            _payment(order, key),
            [Append(order, f"tipped {key}")],
            [renewal, Load(other)],
            [reminder, renewal],
            [cancellation],
            [cancellation, renewal],
        ]
        for timer in self._model.of_stream(order):
            if timer.name:
                unchanged = Schedule(order, timer.name, timer.event, timer.due)
                commands.append([Append(order, f"moved {key}"), unchanged])
        return Request(key, choose(commands))

    def _book(self) -> None:
        """Append an event whose steps can give up or be refused, perhaps with a deadline."""
        if len(self.requests) >= REQUESTS_MAX:
            return
        key, order = f"request-{len(self.requests)}", self.random.choice(self._orders)
        actions: list[Action] = [Append(order, f"{self.random.choice(CANCELLABLE)} {key}")]
        if self.chance(0.3):
            actions.append(Schedule(order, None, f"lapsed {key}", self.seconds + self.random.choice(DEADLINES)))
        self._cancellable.append((order, key))
        self._send(Request(key, actions))

    def _cancel_booking(self) -> None:
        if self._cancellable:
            self.cancel(*self.random.choice(self._cancellable))

    def cancel(self, order: str, op_id: str) -> None:
        """Send the cancellation of an event, unless that has been done."""
        if self._has_server() and (order, op_id) in self._cancellable:
            self._cancellable.remove((order, op_id))
            self._send(Request(f"request-{len(self.requests)}", [Append(order, f"cancelled {op_id}")]))

    def _race_deadline(self) -> None:
        """Pay for an order that is about to expire, or that should just have expired."""
        for timer in self._model.pending:
            is_close = timer.name == "expiry" and abs(timer.due - self.seconds) <= CLOSE_RACE_SECONDS
            if is_close and len(self.requests) < REQUESTS_MAX:
                key = f"request-{len(self.requests)}"
                self._send(Request(key, _payment(timer.stream, key)))

    def _race_firing(self) -> None:
        """Cancel a timer that is due, without appending anything, while a worker fires it."""
        for timer in self._model.pending:
            if timer.due <= self.seconds and len(self.requests) < REQUESTS_MAX:
                self._fire_timers()
                self._send(Request(f"request-{len(self.requests)}", [Cancel(timer.stream, None)], is_direct=True))
                return

    def _send(self, request: Request) -> None:
        process = self.any_process()
        uses_now = any(isinstance(action, Schedule) and action.is_relative for action in request.actions)
        if uses_now and (process, request.key) in self._sent_in:
            return  # `command_times` could not tell which of two calls has committed.
        self._sent_in.setdefault((process, request.key), self.steps)
        self.requests[request.key] = request

        def check(_: object) -> None:
            stored = [_key_of(row.record) for row in self.audit.rows(StepRecord)]
            self.check(request.key in stored, "command returned without storing its key", request)

        self.start(request.key, request.send, check, (Refused, Boom, SequenceConflictError), process=process)

    # The service

    def validate(self, event: str, _order: Order) -> None:
        """Reject reminders while a bad release is deployed."""
        if self._rejection and kind_of(event) == "reminded":
            self._model.note_rejection(event)
            raise self._rejection("this release has no reminders")

    def _consumer_options(self) -> dict[str, Any]:
        return {"intents": self.sagas.intents, "concurrency": self.random.choice((1, 3))}

    def _consume(self) -> None:
        process = self.any_process()
        if self._consumers.get(process) in self.calls or CURSOR in process.journal._ctx.consumers:
            return
        options = self._consumer_options() | {"start": "beginning", "retry": self.random.choice(RETRIES)}
        self.start("consume", consumer_call("consumer", CURSOR, **options), process=process)
        self._consumers[process] = self.calls[-1]

    def _recover(self) -> None:
        """Continue from the consumer's cursor, or replay all events beside the consumer."""
        if self._is_running("recover"):
            return
        if self.chance(0.5):
            recover = methodcaller("recover", CURSOR, start="beginning", **self._consumer_options())
        else:
            recover = methodcaller("recover", 0, **self._consumer_options())
        self.start("recover", recover, errors=(Boom,))

    def race(self, stream: str, op_id: str) -> None:
        """Start a second worker at an event whose turn it is."""
        if self._is_running("race") or not self._has_server():
            return
        for event in self.events():
            if (event.stream, event.op_id) == (stream, op_id):
                recover = methodcaller("recover", event.position - 1, stream=stream, **self._consumer_options())
                self.start("race", recover, errors=(Boom,))

    def _has_server(self) -> bool:
        """Return whether a thread can start a call. It would pause if it had to open a process for that."""
        return not all(process.is_closing for process in self.processes)

    def _fire_timers(self) -> None:
        self.start("fire_timers", lambda j: j.admin.fire_timers(), is_sync=True)

    def _declare_cron(self) -> None:
        self.start("cron", methodcaller("cron", REPORTS, "tick", CRON, "UTC", name="report"), is_sync=True)

    def _is_running(self, name: str) -> bool:
        return any(call.name.startswith(name) for call in self.calls)

    # The operator

    def _release(self) -> None:
        self.start("release", lambda j: j.admin.release_timers(**SIGNED), is_sync=True)

    def _fire_lost_timer(self) -> None:
        if self._lost_timers and holds.is_restoring(self.store):
            event = self._lost_timers.pop(0)

            def fire(j: Any) -> None:
                j.admin.fire_timer(event.stream, event.op_id, **SIGNED)

            self.start("by hand", fire, errors=(LookupError, Refused, InvalidOperationError), is_sync=True)

    def confirm(self) -> None:
        """Confirm a restore with all the old logs."""

        def confirm_with_logs(j: Any) -> None:
            with tempfile.TemporaryDirectory() as directory:
                path = Path(directory, "old.log")
                path.write_text(self._old_lines)
                j.admin.confirm_restored(logs=[path], look_up_for=0, actor="ann", reason="restored")

        if self.awaits_confirmation() and not self._is_running("confirm"):
            self.start("confirm", confirm_with_logs, is_sync=True)

    def _free_complete_streams(self) -> None:
        self._free([], COMPLETED)

    def _free_all_streams(self) -> None:
        """Release the held streams by name, whatever they lack. The other rules of a restore must still hold."""
        if names := sorted({loss.name for loss in lost_work.read_all(self.store)}):
            self._free(names, ABANDONED)

    def _free(self, names: list[str], situation: str) -> None:
        def count(released: Released) -> None:
            self.coverage[situation] += released.count

        has_holds = holds.is_restoring(self.store) and not self.awaits_confirmation()
        if has_holds and not self._is_running("free"):
            self.start("free", lambda j: j.admin.release(names, **SIGNED), count, is_sync=True)

    # The faults

    def _kill(self) -> None:
        self.coverage[KILLS] += bool(self._model.pending)
        super()._kill()

    def _deploy(self) -> None:
        self._rejection = None if self._rejection else self.random.choice((Refused, Boom))
        self.log(f"reminders are rejected with {self._rejection}")

    def _set_clock(self) -> None:
        jump = self.random.choice(JUMPS) * self.random.choice((1, -1))
        error = self.clock_offset - START_SECONDS
        if abs(error) > DAY and self.chance(0.6):
            jump = -error
        if self.uses_time:
            jump = self.random.choice(JUMPS)
        self.jump_clock(jump)

    def jump_clock(self, seconds: int) -> None:
        """Move the clock forward or back."""
        self._latest_seconds = max(self._latest_seconds, self.seconds)
        self.clock_offset += seconds
        self.coverage[FORWARD if seconds > 0 else BACK] += 1
        self.log(f"the clock jumps by {seconds} to {self.seconds}")

    def restore(self) -> None:
        events, timers = self.events(), self._observer.timers()
        if not events:  # A confirmation needs at least one line.
            return
        super().restore()
        self.sagas.note_restore()
        self._old_lines = self._lines.getvalue()
        self._observer = Observer(self).journal
        self._cron.due = self._listed_tick()
        self._lost_timers = [event for event in events[len(self.events()) :] if kind_of(event.data) in TIMER_EVENTS]
        self.coverage[RESTORES] += timers != self._observer.timers()

    def lose_writes(self) -> None:
        super().lose_writes()
        self.writes = self.writes or [LOG_SECRET_WRITE]  # Every backup has it.
        self._model.restore(len(self.writes))

    # The checks

    def note_time(self) -> None:
        self.latest_time = max(self.latest_time, self.now())
        self._model.note_time(is_releasing=self._is_running("release"), is_freeing=self._is_running("free"))
        self._cron.note_time()

    def check_record(self, process: Process, row: StoredRow) -> None:
        if isinstance(row.record, StoredEffectEvent):
            self.sagas.check_record(row.record)

    def check_write(self, process: Process, receipt: Receipt) -> None:
        self._event_log.committed(receipt, None)  # A process's own logger would lose lines in a crash.
        for record in receipt.write.records:
            if isinstance(record, OperationRecord):
                self._check_event(process, record)
            elif isinstance(record, StepRecord) and (key := _key_of(record)):
                request = self.requests[key]
                self.log(f"{process} commits {request} at {self.seconds}")
                began_at = self.command_times.get((process, key), self.seconds)
                self._model.apply(request, began_at, self._sent_in[process, key])
                if Cancel(REPORTS, None) in request.actions:
                    self._cron.due = None
        self._model.compare([timer for timer in self._observer.timers() if timer.stream != REPORTS])
        self._cron.compare(self._listed_tick(), is_declaring=self._is_running("cron"))
        self.note_time()
        self._model.back_up(len(self.writes))

    def _check_event(self, process: Process, record: OperationRecord) -> None:
        event = msgspec.json.decode(record.payload)
        self.log(f"{process} appends {event!r} to {record.stream} as {record.op_id} at {self.seconds}")
        if record.stream == REPORTS:
            self._cron.fire(record.op_id)
        elif kind_of(event) in TIMER_EVENTS:
            call = current_call.get(None)  # A task commits in a thread that belongs to no call.
            caller = call.name if call else ""
            self._model.fire(record.stream, event, record.op_id, is_by_hand=caller.startswith("by hand"))
            self.coverage[FIRED_BY_COMMAND] += caller.startswith("request")
        elif kind_of(event) in COMMAND_EVENTS:
            self._model.check_in_time(Request(record.op_id, [Append(record.stream, event)]))
            self.sagas.check_command(record.stream, event, record.op_id)
        self._model.note_event(record.stream)

    def _listed_tick(self) -> int | None:
        return next((int(timer.at.timestamp()) for timer in self._observer.timers(REPORTS)), None)

    def _check_error(self, call: Call, error: BaseException, expected: tuple[type[Exception], ...]) -> None:
        super()._check_error(call, error, expected)
        self.coverage[TOO_LATE] += call.name.startswith("request") and isinstance(error, Refused)
        self.coverage[OVERRULINGS] += call.name.startswith("overrule") and isinstance(error, EffectConflictError)

    def recover_and_check(self) -> None:
        """Check that a consumer fires every remaining timer and finishes every saga, and that a replay adds nothing."""
        self._rejection = None
        self.confirm()
        self.drain(self.checked_step)
        self._free_all_streams()
        self.drain(self.checked_step)
        self._declare_cron()
        self.drain(self.checked_step)
        # A cron doesn't count again after a step back that could be mere skew, so it can be one tick ahead.
        self.check(self._cron.due and self._cron.due <= self.seconds + 2 * CRON_SECONDS, "cron is in the future")
        # A delay that was stored while the clock was ahead would take real time, of which these steps have little.
        times = [self._latest_seconds + 2 * CRON_SECONDS, *(timer.due for timer in self._model.pending)]
        self.clock_offset += max([2 * CRON_SECONDS, *(time - self.seconds for time in times)])
        end = self.steps + UNBLOCKING_STEPS_MAX
        while unfinished := self._unfinished():
            self.check(self.steps < end, unfinished, self._model.pending)
            self.clock_offset += 100  # This ends a grace period, or the delay of a `RetryAfter`.
            self._consume()
            self._attend()
            for _ in range(ATTENDANCE_STEPS):
                self.checked_step()
        self.any_process().shut_down()
        self.drain(self.checked_step)
        for event in self.events():
            self.sagas.check_finished(event)

        head = self.audit.head
        replay = self.finish("recover", methodcaller("recover", 0, **self._consumer_options()))
        is_clean = not replay.stopped and replay.failed_permanently == self.sagas.count_listed_failures()
        self.check(is_clean and self.audit.head == head, "replay did something", replay)

    def _attend(self) -> None:
        """Do what only an operator can: resolve effects, release held timers, and cancel those that are stale."""
        self.sagas.resolve_doubts()
        times = [timer.due for timer in self._model.pending] + [self._cron.due or self.seconds]
        if self.seconds - min(times) > WEEK:
            self._release()
        for timer in self._model.pending:
            if timer.is_stale:
                self._send(Request(f"request-{len(self.requests)}", [Cancel(timer.stream, None)], is_direct=True))

    def _unfinished(self) -> str | None:
        if self._model.pending or (self._cron.due or 0) <= self.seconds:
            return "timer never fired"
        if read_cursor(self.store, CURSOR) < self.events()[-1].position:
            return "consumer did not catch up"
        if self.sagas.uncertain_keys():
            return "effect stayed uncertain"
        return None


def _payment(order: str, key: str) -> list[Action]:
    return [Append(order, f"paid {key}"), Cancel(order, "expiry")]


def _key_of(record: StepRecord) -> str | None:
    """Return the key of a step's request, if it has one. The stored key of a direct call has other parts too."""
    is_ending_of_execute = decode_key(record.key)[3:4] in [(COMMAND_KEY_PART,), (REFUSAL_KEY_PART,)]
    if is_ending_of_execute:
        return None
    found = re.search(rb"request-\d+", record.key)
    return found[0].decode() if found else None
