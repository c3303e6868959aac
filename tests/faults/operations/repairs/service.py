"""The process that runs the effects. Its parent is the provider, and may kill it at any request."""

import threading
import time
from functools import partial
from typing import Any, NamedTuple

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter, current_attempt
from tests.faults.operations.provider import PermanentError
from tests.faults.operations.repairs.model import Kind, Response
from tests.support.processes import receive_from_parent, send_to_parent
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

CONSUMER = "payouts"
CONSUMER_SECONDS = 0.05  # No rule depends on how far a consumer gets in this time.
START_SECONDS = 0.2  # The same for its first call.
POLL_SECONDS = 0.005
THROTTLE_SECONDS = 60
RETRY = Retry(initial=0.01, maximum=0.01)


class Shift(NamedTuple):
    """One call of `recover`, one `consumer` block, or both at once.

    The block lasts at least until its process has called the provider for `effects_min` effects.
    """

    route: str
    concurrency: int
    timeout: float | None
    effects_min: int = 0

    @property
    def is_concurrent_consumer(self) -> bool:
        """Whether nothing runs but a consumer with several workers."""
        return self.route == "consumer" and self.concurrency > 1


class Request(NamedTuple):
    """A call of the provider for the effect with the index `step` of the event at `position`."""

    position: int
    step: int
    idempotency_key: str
    is_lookup: bool
    attempt: int


class Clock:
    """The real time, plus the waits that the history has left out."""

    def __init__(self) -> None:
        self.ahead_seconds = 0

    def __call__(self) -> int:
        return time.time_ns() + self.ahead_seconds * 10**9


_channel_lock = threading.Lock()
_slow: set[Request] = set()
_called: set[tuple[int, int]] = set()  # the effects that this shift has reached
_has_called = threading.Event()


def ask_parent(request: Request | None) -> object:
    with _channel_lock:
        send_to_parent(request)
        return receive_from_parent()


def wait_for_response(request: Request) -> object:
    """Leave the channel to other calls while the response is pending."""
    _called.add((request.position, request.step))
    _has_called.set()
    while (response := ask_parent(request)) is Response.PENDING:
        _slow.add(request)
        time.sleep(POLL_SECONDS)
    _slow.discard(request)
    return response


def call_provider(position: int, step: int, *, is_lookup: bool) -> str:
    attempt = current_attempt()
    match wait_for_response(Request(position, step, attempt.idempotency_key, is_lookup, attempt.attempt)):
        case Response.NOT_PERFORMED:
            raise NotPerformed("nothing happened")
        case Response.DECLINED:
            raise PermanentError("insufficient funds")
        case Response.TIMEOUT:
            raise TimeoutError("no response")
        case Response.THROTTLED:
            raise RetryAfter(THROTTLE_SECONDS)
    return "done"


def intents(event: Committed) -> list[Intent]:
    return [
        Intent(
            ("pay", event.position, step),
            run=partial(call_provider, event.position, step, is_lookup=False),
            reconcile=partial(call_provider, event.position, step, is_lookup=True) if kind == Kind.LOOKUP else None,
            idempotent="forever" if kind == Kind.IDEMPOTENT else False,
            permanent=PermanentError,
        )
        for step, kind in enumerate(event.data)
    ]


def linger() -> None:
    """Wait for as long as the consumer reaches further effects. One that is stopping would not read on."""
    _has_called.wait(START_SECONDS)
    reached = -1
    while _slow or reached < len(_called):
        reached = len(_called)
        time.sleep(CONSUMER_SECONDS)


def work(j: Journal, shift: Shift) -> None:
    _called.clear()
    _has_called.clear()
    recover = partial(j.recover, CONSUMER, intents=intents, concurrency=shift.concurrency, timeout=shift.timeout)
    if shift.route == "recover":
        recover()
        return
    with j.consumer(CONSUMER, intents=intents, concurrency=shift.concurrency, retry=RETRY) as ended:
        wait_until(lambda: len(_called) >= shift.effects_min)
        if shift.route == "both":
            recover()
        elif shift.timeout is None:
            linger()
        else:
            time.sleep(shift.timeout)
    ended.result()  # On a busy machine, the consumer can outlast its block.


def serve(location: str, clock: Clock) -> None:
    """Work each shift that the parent sends, and report its end with `None`. End if the parent sends that."""
    with journal.open(location, create=True, clock=clock, logger=RecordingLogger()) as j:
        message: Any = receive_from_parent()
        while message is not None:
            shift, clock.ahead_seconds = message
            work(j, shift)
            message = ask_parent(None)
