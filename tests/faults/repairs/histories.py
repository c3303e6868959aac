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
from tests.faults.repairs.model import Answer, Event, Kind, Model, ViolationError
from tests.faults.repairs.operators import Operator
from tests.faults.repairs.service import CONSUMER, Clock, Request, Shift, intents, serve
from tests.support.processes import Process, Processes
from tests.support.stubs import RecordingLogger

SHIFTS = 6
REPAIRS_MAX = 20  # Each fault that the shifts have left can stop one more call of `recover`.
AFTER_GRACE_SECONDS = 61
FATES = {"succeed": 66, "refuse": 16, "reject": 5, "lose-request": 7, "lose-response": 6}
"""What becomes of a request, in percent."""
KILL_SHARE = 0.07
KILL_DELAY_SECONDS_MAX = 0.003  # Long enough to record an outcome, and to save the cursor.
SLOW_CALLS_MAX = 2  # for each shift, because each adds an event
SLOW_POLLS = 12  # Usually long enough for a consumer to start a new event.
FIRST_POLLS_MAX = 6_000  # The first call of a history waits until that has happened.

Service = Callable[[str, Clock], None]


def run_history(seed: int, location: str, processes: Processes, service: Service = serve) -> Counter[str]:
    """Return the counts of the history's actions and of its events' endings, or raise `ViolationError`."""
    clock = Clock()
    with journal.open(location, clock=clock, logger=RecordingLogger()) as j:
        history = History(j, Random(seed), clock, lambda: processes.start(service, location, clock))
        try:
            return history.run()
        except Exception as error:
            error.add_note("\n  ".join([f"seed {seed}:", *history.model.trace]))
            raise
        finally:
            processes.end()


@dataclass
class SlowCall:
    """A call whose answer the provider delays, and the position of the event that was appended meanwhile."""

    appended: int
    polls_left: int = SLOW_POLLS


class History:
    """Appends events, starts the service's shifts, and answers its requests as the provider."""

    def __init__(self, j: Journal, random: Random, clock: Clock, start_service: Callable[[], Process[None]]) -> None:
        self.model = Model()
        self._journal = j
        self._random = random
        self._clock = clock
        self._start_service = start_service
        self._service = start_service()
        self._slow_calls: dict[Request, SlowCall] = {}
        self._operator = Operator(j, self.model, random)

    def run(self) -> Counter[str]:
        self._journal.recover(CONSUMER, intents=intents, start="beginning")
        # A saved failure keeps a consumer from reading on, and most later shifts begin with one.
        self._append("a")
        self._work(Shift("consumer", concurrency=8, timeout=None, awaits_call=True), has_faults=True)
        for _ in range(SHIFTS):
            for _ in range(self._random.randint(1, 3)):
                self._append(self._random.choice("abc"))
            if self._random.random() < 0.7:
                self._clock.ahead_seconds += AFTER_GRACE_SECONDS
            self._work(self._random_shift(), has_faults=True)
            for _ in range(self._random.randint(0, 4)):
                self._operator.act()
        self._drain()
        endings = Counter(event.ending() for event in self.model.events.values())
        return endings + Counter(line.split()[0] for line in self.model.trace)

    def _drain(self) -> None:
        """Show that each listed event can still run."""
        for _ in range(REPAIRS_MAX):
            self._clock.ahead_seconds += AFTER_GRACE_SECONDS
            self._work(Shift("recover", concurrency=4, timeout=None), has_faults=False)
            if not self._operator.repair_everything():
                return
        raise ViolationError(f"stuck: work is left after {REPAIRS_MAX} repairs")

    def _append(self, stream: str) -> int:
        name = f"{stream}{len(self.model.events)}"
        kinds = self._random.choices(list(Kind), k=self._random.randint(1, 2))
        position = self._journal.append(stream, [kind.value for kind in kinds], op_id=name).position
        self.model.events[position] = Event(name, stream, position, kinds)
        self.model.trace.append(f"append {name} at {position}: {', '.join(kinds)}")
        return position

    def _random_shift(self) -> Shift:
        return Shift(
            route=self._random.choice(["recover", "recover", "consumer", "consumer", "both"]),
            concurrency=self._random.choice([1, 2, 8]),
            timeout=self._random.choice([None, None, None, 0.002, 0.01]),
        )

    def _work(self, shift: Shift, *, has_faults: bool) -> None:
        """Answer requests until the shift ends or the service is killed."""
        self.model.begin_shift(self._operator.queued())
        self._slow_calls.clear()
        self.model.trace.append(f"shift {shift} at {self._clock.ahead_seconds} s")
        self._service.send((shift, self._clock.ahead_seconds))
        while isinstance(request := self._service.receive(), Request):
            if shift.route == "consumer":  # Beside `recover`, a new event may start without any reading on.
                self._note_reading_on(request)
            if shift.route != "recover" and shift.concurrency > 1 and self._delay(request):
                self._service.send(Answer.PENDING)
                continue
            fate = "succeed"
            if has_faults:
                (fate,) = self._random.choices(list(FATES), list(FATES.values()))
                if self._random.random() < 0.2:  # The operator also acts while requests are on their way.
                    self._operator.act()
            answer = self._look_up(request, fate) if request.is_lookup else self._perform(request, fate)
            if has_faults and self._random.random() < KILL_SHARE:
                self._kill(answer)
                return
            self._service.send(answer)

    def _delay(self, request: Request) -> bool:
        """Return whether a call has to go on. Append an event during each of a shift's first calls."""
        if call := self._slow_calls.get(request):
            call.polls_left -= 1
            return call.polls_left > 0
        if len(self._slow_calls) == SLOW_CALLS_MAX:
            return False
        self.model.trace.append(f"slow {self.model.events[request.position].name}.{request.step}")
        is_first_call = len(self.model.events) == 1
        if is_first_call:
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

    def _kill(self, answer: Answer) -> None:
        """Kill the service before it has the answer, or while it acts on it."""
        is_answered = self._random.random() < 0.4
        if is_answered:
            self._service.send(answer)
            time.sleep(self._random.uniform(0, KILL_DELAY_SECONDS_MAX))
        self._service.kill()
        self.model.trace.append(f"kill {is_answered=}")
        self._service = self._start_service()

    def _look_up(self, request: Request, fate: str) -> Answer:
        event = self.model.events[request.position]
        self.model.trace.append(f"lookup {event.name}.{request.step}: {fate}")
        if fate in ("lose-request", "lose-response"):
            return Answer.TIMEOUT
        return Answer.DONE if event.has_performed(request.step) else Answer.NOT_PERFORMED

    def _perform(self, request: Request, fate: str) -> Answer:
        event = self.model.events[request.position]
        self.model.trace.append(f"{fate} {event.name}.{request.step}")
        self.model.check_request(event, request.step, request.idempotency_key)
        event.is_refused = fate == "refuse"
        if event.is_refused:
            event.may_be_overtaken = True
            event.is_queued = False
            return Answer.REFUSED
        if fate == "reject":
            return Answer.NOT_PERFORMED
        if fate != "lose-request" and not event.has_performed(request.step):
            event.performed.append(request.idempotency_key)
        return Answer.DONE if fate == "succeed" else Answer.TIMEOUT
