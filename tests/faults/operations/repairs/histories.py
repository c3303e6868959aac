"""One random history: shifts with faults, and then repairs until the journal lists no more work.

The seed fixes the choices, but not the order of threads or how far a shift gets. So a failure comes with its trace.
"""

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

import journal
from journal import Journal
from tests.faults.operations.repairs.model import Event, Kind, Model, Response, ViolationError
from tests.faults.operations.repairs.operators import Operator
from tests.faults.operations.repairs.rows import Rows
from tests.faults.operations.repairs.service import THROTTLE_SECONDS, Clock, Request, Shift, serve
from tests.support.processes import Process, Processes
from tests.support.stubs import RecordingLogger

SHIFTS = 6
REPAIRS_MAX = 60  # Each fault that the shifts have left can stop one more call of `recover`.
AFTER_GRACE_SECONDS = 61
FATES = {"succeed": 64, "decline": 16, "reject": 4, "throttle": 3, "lose-request": 7, "lose-response": 6}
"""What becomes of a request, in percent."""
OUTAGES = ("reject", "throttle", "lose-request", "lose-response")
"""The fates that all requests of one stream can have for several shifts."""
SCENARIOS = ("wide outage", "slow call", "one worker")
"""The first two only choose the first shift."""
SITUATIONS = (
    "read-on",
    "blocked",
    "waited-behind",
    "ran-past",
    "at-limit",
    "kill",
    *(f"blocked-before-{reader}" for reader in ("consumer", "single-worker", "recover", "both")),
)
"""A campaign in which one of these counts is zero proves little."""
KILL_SHARE = 0.05
KILL_DELAY_SECONDS_MAX = 0.003  # Long enough to record an outcome, and to save the cursor.
SLOW_CALLS_MAX = 2  # for each shift, because each adds an event
SLOW_POLLS = 12  # Usually long enough for a consumer to start a new event.
FIRST_POLLS_MAX = 6_000  # The first call of the scenario "slow call" waits until that has happened.
SLOW_CALL_SHIFT = Shift("consumer", concurrency=8, timeout=None, effects_min=1)

Service = Callable[[str, Clock], None]


def run_history(seed: int, location: str, processes: Processes, service: Service = serve) -> Counter[str]:
    """Return the counts of the history's actions and of its events' endings, or raise `ViolationError`."""
    clock = Clock()
    with journal.open(location, create=True, clock=clock, logger=RecordingLogger()) as j:
        history = History(j, Random(seed), clock, lambda: processes.start(service, location, clock))
        try:
            history.model.trace.append(f"seed {seed}")
            return history.run()
        finally:
            processes.end()


@dataclass
class SlowCall:
    """A call whose response the provider delays, and the position of the event that was appended meanwhile."""

    appended: int
    polls_left: int = SLOW_POLLS


class History:
    """Appends events, starts the service's shifts, and answers its requests as the provider.

    `j` only serves to check what the others have stored.
    """

    def __init__(self, j: Journal, random: Random, clock: Clock, start_service: Callable[[], Process[None]]) -> None:
        self.model = Model()
        self._rows = Rows(j, self.model)
        self._random = random
        self._clock = clock
        self._start_service = start_service
        self._service = start_service()
        self._operator = Operator(j, self.model, random)
        self._streams = random.choice(["abc", "abcdefgh", "abcdefgh"])
        self._outages: dict[str, str] = {}  # the fate of each request of a stream
        self._slow_calls: dict[Request, SlowCall] = {}
        self._kill_share = KILL_SHARE
        self._was_killed = False  # in the last shift
        self._is_concurrent_consumer = False  # whether a consumer with several workers has this shift to itself
        self._unfailed: set[int] = set()  # the events that began in this shift, and have not failed
        self._delays: dict[int, int] = {}  # the `Event.not_before` of each event that this shift has throttled

    def run(self) -> Counter[str]:
        """Return the counts of the history's actions and of its events' endings, or raise `ViolationError`."""
        try:
            self._operator.create_cursor()
            self._work_with_faults()
            self._drain()
            endings = Counter(event.ending() for event in self.model.events.values())
        except Exception as error:
            error.add_note("\n  ".join(self.model.trace))
            raise
        return endings + Counter(line.split()[0] for line in self.model.trace)

    def _work_with_faults(self) -> None:
        scenario = self._random.choice(SCENARIOS)
        if scenario == "one worker":
            self._work_with_one_worker()
            return
        if scenario == "wide outage":
            self._reach_in_doubt_limit()
        else:
            self._append("a")
            self._work(SLOW_CALL_SHIFT, has_faults=True)
        for _ in range(SHIFTS):
            self._work_and_repair(self._random_shift())

    def _work_with_one_worker(self) -> None:
        """Keep the cursor from ever having a `read_through`, so that a retry which fails is marked as failed."""
        for _ in range(SHIFTS):
            shift = self._random_shift()
            self._work_and_repair(shift if shift.route == "recover" else shift._replace(concurrency=1))
            self._act("park")
            self._act("retry")

    def _reach_in_doubt_limit(self) -> None:
        """Throttle one stream, and lose the responses for more streams than two workers may leave in doubt."""
        self._outages["a"] = "throttle"
        self._append("a")
        for stream in "bcdefg":
            self._outages[stream] = "lose-response"
            self._operator.append(stream, [Kind.PLAIN])
        self._work(Shift("consumer", concurrency=2, timeout=None, effects_min=5), has_faults=False)
        self._outages.clear()

    def _work_and_repair(self, shift: Shift) -> None:
        stream = self._random.choice(self._streams)
        if self._outages.pop(stream, None) is None:
            self._outages[stream] = self._random.choice(OUTAGES)
        for _ in range(self._random.randint(1, 4)):
            self._append(self._random.choice(self._streams))
        if self._random.random() < 0.6:
            self._clock.ahead_seconds += AFTER_GRACE_SECONDS
        self._work(shift, has_faults=True)
        for _ in range(self._random.randint(0, 5)):
            self._act()

    def _act(self, action: str | None = None) -> None:
        self._operator.act(action)

    def _drain(self) -> None:
        """Show that each listed event can still run."""
        self._outages.clear()
        for _ in range(REPAIRS_MAX):
            self._clock.ahead_seconds += AFTER_GRACE_SECONDS
            self._work(Shift(self._random.choice(["recover", "consumer"]), 4, timeout=None), has_faults=False)
            if not self._operator.repair_everything():
                return
        raise ViolationError(f"stuck: work is left after {REPAIRS_MAX} repairs")

    def _append(self, stream: str) -> int:
        return self._operator.append(stream, self._random.choices(list(Kind), k=self._random.randint(1, 2)))

    def _random_shift(self) -> Shift:
        return Shift(
            route=self._random.choice(["recover", "consumer", "consumer", "consumer", "both"]),
            concurrency=self._random.choice([1, 2, 2, 8]),
            timeout=self._random.choice([None, None, None, None, 0.002, 0.01]),
        )

    def _work(self, shift: Shift, *, has_faults: bool) -> None:
        """Answer requests until the shift ends or the service is killed."""
        self._begin(shift)
        while isinstance(request := self._service.receive(), Request):
            if shift.route == "consumer":  # Beside `recover`, a new event may start without any reading on.
                self._note_reading_on(request)
            if has_faults and shift.route != "recover" and shift.concurrency > 1 and self._delay(request, shift):
                self._service.send(Response.PENDING)
                continue
            fate = "succeed"
            if has_faults:
                (fate,) = self._random.choices(list(FATES), list(FATES.values()))
                if self._random.random() < 0.2:  # The operator also acts while requests are on their way.
                    self._act()
            fate = self._outages.get(self.model.events[request.position].stream, fate)
            response = self._look_up(request, fate) if request.is_lookup else self._perform(request, fate, shift)
            self._rows.check()
            if has_faults and self._random.random() < self._kill_share:
                self._kill(response)
                break
            self._service.send(response)
        else:
            for position, not_before in self._delays.items():  # Only now are they certain to be stored.
                if self.model.events[position].is_blocking:
                    self.model.events[position].not_before = not_before
        self._rows.check()

    def _begin(self, shift: Shift) -> None:
        model = self.model
        self._is_concurrent_consumer = shift.is_concurrent_consumer
        self._was_killed = False
        self._slow_calls.clear()
        self._unfailed.clear()
        self._delays.clear()
        model.begin_shift(self._operator.listed_actions())
        model.doubts &= self._rows.failed()
        if self._rows.failed():
            reader = shift.route if shift.concurrency > 1 or shift.route != "consumer" else "single-worker"
            model.trace.append(f"blocked-before-{reader}")
        model.trace.append(f"shift {shift} at {self._clock.ahead_seconds} s")
        self._service.send((shift, self._clock.ahead_seconds))

    def _delay(self, request: Request, shift: Shift) -> bool:
        """Return whether a call has to go on. Append an event during each of a shift's first calls."""
        if call := self._slow_calls.get(request):
            call.polls_left -= 1
            return call.polls_left > 0
        if len(self._slow_calls) == SLOW_CALLS_MAX:
            return False
        self.model.trace.append(f"slow {self.model.events[request.position].name}.{request.step}")
        # In a random shift, the consumer may stop first, or the new event may have to wait in the same stream.
        must_read_on = shift == SLOW_CALL_SHIFT and not self._slow_calls
        if must_read_on:
            self._slow_calls[request] = SlowCall(self._append("b"), FIRST_POLLS_MAX)
        else:
            stream = self._random.choice("abcdef")  # Half of these streams have no backlog to wait for.
            self._slow_calls[request] = SlowCall(self._append(stream))
        return True

    def _note_reading_on(self, request: Request) -> None:
        """Trace the first request of an event that was appended during a running call, and let that call end soon."""
        line = f"read-on {self.model.events[request.position].name}"
        for call in self._slow_calls.values():
            has_read_on = call.appended == request.position and call.polls_left > 0
            if has_read_on and line not in self.model.trace:
                self.model.trace.append(line)
                call.polls_left = min(call.polls_left, SLOW_POLLS)

    def _kill(self, response: Response) -> None:
        """Kill the service before it has the response, or while it acts on it."""
        is_answered = self._random.random() < 0.4
        if is_answered:
            self._service.send(response)
            time.sleep(self._random.uniform(0, KILL_DELAY_SECONDS_MAX))
        self._service.kill()
        self._was_killed = True
        self.model.trace.append(f"kill {is_answered=}")
        self._service = self._start_service()

    def _look_up(self, request: Request, fate: str) -> Response:
        event = self.model.events[request.position]
        self.model.trace.append(f"lookup {event.name}.{request.step}: {fate}")
        if fate in ("lose-request", "lose-response"):
            return Response.TIMEOUT
        event.is_blocking = False
        return Response.DONE if event.has_performed(request.step) else Response.NOT_PERFORMED

    def _perform(self, request: Request, fate: str, shift: Shift) -> Response:
        event = self.model.events[request.position]
        self.model.trace.append(f"{fate} {event.name}.{request.step}")
        self._check(request, shift)
        event.is_declined = fate == "decline" and request.step not in event.timed_out
        event.is_blocking = fate != "succeed" and not event.is_declined
        self.model.doubts.discard(event.position)
        self._delays.pop(event.position, None)
        if event.is_declined:
            event.may_be_overtaken = True
            event.is_queued = False
            return Response.DECLINED
        if event.is_blocking and self._is_concurrent_consumer:
            self._note_failure(event, event.kinds[request.step], fate)
        if fate == "decline":
            self.model.trace.append(f"decline-in-doubt {event.name}.{request.step}")
            return Response.DECLINED
        if fate in ("lose-request", "lose-response") and event.kinds[request.step] is Kind.IDEMPOTENT:
            event.timed_out.add(request.step)
        if fate in ("reject", "throttle"):
            return Response.NOT_PERFORMED if fate == "reject" else Response.THROTTLED
        if fate != "lose-request" and not event.has_performed(request.step):
            event.performed.append(request.idempotency_key)
        return Response.DONE if fate == "succeed" else Response.TIMEOUT

    def _check(self, request: Request, shift: Shift) -> None:
        model, event = self.model, self.model.events[request.position]
        model.check_request(event, request.step, request.idempotency_key, self._clock())
        if not self._is_concurrent_consumer:
            if shift.route == "recover" or shift.concurrency == 1:
                model.check_retries_in_log_order(event)
            return
        model.check_retries_in_stream_order(event)
        if (request.step, request.attempt) == (0, 1) and not event.may_be_overtaken:
            model.check_in_doubt_limit(event, shift.concurrency)
            self._unfailed.add(event.position)
        if min(self._rows.failed(), default=event.position) < event.position:
            model.trace.append(f"ran-past {event.name}")

    def _note_failure(self, event: Event, kind: Kind, fate: str) -> None:
        """Note what a consumer with several workers has to store about a failure."""
        if fate == "throttle":
            self._delays[event.position] = self._clock() + THROTTLE_SECONDS * 10**9
        # A retry may add a doubt at any time, so that it proves nothing about an event that has just started.
        elif fate != "reject" and kind is not Kind.IDEMPOTENT and event.position in self._unfailed:
            self.model.doubts.add(event.position)
        self._unfailed.discard(event.position)
