"""The process that runs the effects. Its parent is the provider, and may kill it at any request."""

import contextlib
import threading
import time
from functools import partial
from typing import Any, NamedTuple

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, current_attempt
from tests.faults.repairs.model import Answer, Kind
from tests.support.processes import receive_from_parent, send_to_parent
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_for

CONSUMER = "payouts"
CONSUMER_SECONDS = 0.05  # No rule depends on how far a consumer gets in this time.
POLL_SECONDS = 0.005
RETRY = Retry(initial=0.01, maximum=0.01)


class Shift(NamedTuple):
    """One call of `recover`, one `consumer` block, or both at once.

    With `awaits_call`, the block lasts at least until its process has called the provider.
    """

    route: str
    concurrency: int
    timeout: float | None
    awaits_call: bool = False


class Request(NamedTuple):
    """A call of the provider for the effect with the index `step` of the event at `position`."""

    position: int
    step: int
    idempotency_key: str
    is_lookup: bool


class RefusedError(Exception):
    """The provider's final refusal."""


class Clock:
    """The real time, plus the waits that the history has left out."""

    def __init__(self) -> None:
        self.ahead_seconds = 0

    def __call__(self) -> int:
        return time.time_ns() + self.ahead_seconds * 10**9


_channel_lock = threading.Lock()
_running: set[Request] = set()
_has_called = threading.Event()


def ask_parent(request: Request | None) -> object:
    with _channel_lock:
        send_to_parent(request)
        return receive_from_parent()


def wait_for_answer(request: Request) -> object:
    """Leave the channel to other calls while the answer is pending."""
    _running.add(request)
    _has_called.set()
    while (answer := ask_parent(request)) is Answer.PENDING:
        time.sleep(POLL_SECONDS)
    _running.discard(request)
    return answer


def call_provider(position: int, step: int, *, is_lookup: bool) -> str:
    match wait_for_answer(Request(position, step, current_attempt().idempotency_key, is_lookup)):
        case Answer.NOT_PERFORMED:
            raise NotPerformed("nothing happened")
        case Answer.REFUSED:
            raise RefusedError("insufficient funds")
        case Answer.TIMEOUT:
            raise TimeoutError("no response")
    return "done"


def intents(event: Committed) -> list[Intent]:
    return [
        Intent(
            ("pay", event.position, step),
            run=partial(call_provider, event.position, step, is_lookup=False),
            reconcile=partial(call_provider, event.position, step, is_lookup=True) if kind == Kind.LOOKUP else None,
            idempotent="forever" if kind == Kind.IDEMPOTENT else False,
            permanent=RefusedError,
        )
        for step, kind in enumerate(event.data)
    ]


def work(j: Journal, shift: Shift) -> None:
    with contextlib.ExitStack() as stack:
        if shift.route != "recover":
            stack.enter_context(j.consumer(CONSUMER, intents=intents, concurrency=shift.concurrency, retry=RETRY))
        if shift.awaits_call:
            wait_for(_has_called)
        if shift.route == "consumer":
            time.sleep(shift.timeout or CONSUMER_SECONDS)
            while _running and shift.timeout is None:  # A consumer that is stopping would not read on.
                time.sleep(POLL_SECONDS)
        else:
            j.recover(CONSUMER, intents=intents, concurrency=shift.concurrency, timeout=shift.timeout)


def serve(location: str, clock: Clock) -> None:
    """Work each shift that the parent sends, and report its end with `None`."""
    with journal.open(location, clock=clock, logger=RecordingLogger()) as j:
        message: Any = receive_from_parent()
        while True:
            shift, clock.ahead_seconds = message
            work(j, shift)
            message = ask_parent(None)
