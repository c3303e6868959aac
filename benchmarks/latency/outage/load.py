"""Put one system through an outage, time its new work, and check its effects. This runs in the system's process."""

import importlib
import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Literal, NamedTuple

import journal
from benchmarks.support.traffic import EFFECT_SECONDS, EVENTS_PER_SECOND, WORKERS, at_fixed_rate

Failure = Literal["503", "refused", "hang"]
Step = Literal["register", "pay", "book"]
_CALLERS = 8
_DRAIN_SECONDS_MAX = 600
_POLL_SECONDS = 0.05


class Load(NamedTuple):
    """`seconds` is how long new work arrives. The outage lasts for another `quiet_seconds` after that."""

    sagas: int = 2_000
    seconds: float = 5
    workers: int = WORKERS
    hang_seconds: float = 2
    quiet_seconds: float = 3
    backoff_seconds: float = 1
    backoff_seconds_max: float = 5


class Case(NamedTuple):
    """How payments fail, the steps of each saga, and the number of payment providers over which they are spread.

    With `fails_every=5`, every fifth request for a payment fails, and the others succeed.
    """

    failure: Failure
    steps: tuple[Step, ...]
    payment_providers: int = 1
    fails_every: int = 1


class Result(NamedTuple):
    """`on_time` counts the new work that finished during the outage, and `in_doubt` the unanswered payments."""

    latencies_ms: list[float]
    on_time: int
    in_doubt: int
    drain_seconds: float
    threads: int


class Providers:
    """Payment providers at which payments fail until `is_repaired`, and an airline that always works."""

    def __init__(self, load: Load, case: Case) -> None:
        self.is_repaired = threading.Event()
        self.performed: list[tuple[Step, int]] = []
        self.started_at: dict[int, float] = {}
        self.unanswered: set[int] = set()
        self._load = load
        self._case = case
        self._payments = itertools.count(1)

    def name(self, step: Step, number: int) -> str:
        """Return the provider of a saga's step."""
        return "airline" if step == "book" else f"payments-{number % self._case.payment_providers}"

    def perform(self, step: Step, number: int) -> None:
        """Register a saga's customer, take its payment or book its seat."""
        if step == "pay" and not self.is_repaired.is_set():
            if next(self._payments) % self._case.fails_every == 0:
                self._fail(number)
            self.unanswered.discard(number)
        self.started_at.setdefault(number, time.perf_counter())
        time.sleep(EFFECT_SECONDS)
        self.performed.append((step, number))

    def _fail(self, number: int) -> None:
        """Raise what `http.send` would. Only a refused connection proves that nothing has happened."""
        if self._case.failure == "refused":
            raise journal.NotPerformed("the provider refuses connections")
        self.unanswered.add(number)
        if self._case.failure == "hang":
            time.sleep(self._load.hang_seconds)
            raise TimeoutError("the provider does not answer")
        raise RuntimeError("503 Service Unavailable")


Start = Callable[[int, tuple[Step, ...]], object]
"""Starts the saga with a number and some steps, and returns once that is durable."""
Service = Callable[[str, Load, Providers], AbstractContextManager[Start]]


def run_case(library: str, service_name: str, location: str, load: Load, case: Case) -> Result:
    """Pile up the sagas, send new work for the airline, and then repair the payment provider."""
    service: Service = getattr(importlib.import_module(f"benchmarks.latency.outage.with_{library}"), service_name)
    providers = Providers(load, case)
    count = round(load.seconds * EVENTS_PER_SECOND)
    due_times = {}
    with service(location, load, providers) as start:
        try:
            with ThreadPoolExecutor(_CALLERS) as callers:
                list(callers.map(lambda number: start(number, case.steps), range(load.sagas)))
                if case.fails_every == 1:
                    _wait_until_quiet(load, providers)
                else:  # These sagas keep making progress, so it would only be quiet once they had all finished.
                    time.sleep(load.quiet_seconds)
                calls = []
                for offset, due in at_fixed_rate(count):
                    due_times[load.sagas + offset] = due
                    calls.append(callers.submit(start, load.sagas + offset, ("book",)))
            for call in calls:
                call.result()
            time.sleep(load.quiet_seconds)
            on_time = sum(number in due_times for _, number in providers.performed)
            in_doubt = len(providers.unanswered)
            threads = threading.active_count()
        finally:
            providers.is_repaired.set()
        expected = [(step, number) for number in range(load.sagas) for step in case.steps]
        expected += [("book", number) for number in due_times]
        drain_seconds = _wait_until_drained(providers, len(expected))
        time.sleep(load.quiet_seconds / 3)  # Let the system record the last outcomes.

    if Counter(providers.performed) != Counter(expected):
        raise RuntimeError(f"{library} has repeated or lost an effect")
    latencies_ms = [1_000 * (providers.started_at[number] - due) for number, due in due_times.items()]
    return Result(latencies_ms, on_time, in_doubt, drain_seconds, threads)


def _wait_until_quiet(load: Load, providers: Providers) -> None:
    """Wait until the sagas have got as far as they can, apart from a few probes."""
    while True:
        before = len(providers.performed)
        time.sleep(load.quiet_seconds)
        if len(providers.performed) - before <= load.workers:
            return


def _wait_until_drained(providers: Providers, effects: int) -> float:
    """Return the seconds until a number of effects have been performed."""
    started = time.perf_counter()
    while len(providers.performed) < effects:
        if time.perf_counter() > started + _DRAIN_SECONDS_MAX:
            raise RuntimeError(f"only {len(providers.performed)} of {effects} effects ran after the outage")
        time.sleep(_POLL_SECONDS)
    return time.perf_counter() - started
