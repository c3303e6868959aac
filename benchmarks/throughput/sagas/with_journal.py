"""Each order as a `Saga`, whose steps all have an undo."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from itertools import islice
from pathlib import Path

import journal
from benchmarks.support import measure
from benchmarks.throughput.sagas.job import STEPS, Job, Load, Order
from journal import Journal, Saga, SagaState, Step, Undo, Wait

POLL_SECONDS = 0.002
TIMEOUT_SECONDS = 120
COPIES_PER_COMMIT = 1_000


def new_saga(job: Job) -> Saga[Order]:
    """Return the saga whose steps call a job's provider."""

    def perform(step: str, saga: SagaState[Order], _result: object = None) -> str:
        return job.perform(step, saga.id, saga.input)

    steps = [Step(name, partial(perform, name), undo=Undo(partial(perform, f"undo {name}"))) for name in STEPS]
    return Saga("order", Order, steps)


def run_sagas(directory: Path, url: str | None, job: Job, *, load: Load) -> float:
    """Open the journal, and return the seconds from starting the first saga until no work is left."""
    saga = new_saga(job)
    approval = Saga("approval", int, [Wait("review", timeout=timedelta(days=1))])
    with (
        measure.info_lines(directory / "sagas.log"),
        journal.open(url or directory / "sagas.journal", create=True, state=[saga.reducer, approval.reducer]) as j,
    ):
        if load == Load.ALONE:
            start = time.perf_counter()
            _in_caller(j, saga, job)
            return time.perf_counter() - start
        if load == Load.BESIDE_WORKER:
            approval.run(j, "1", 100)
            if len(j.timers()) != 1:
                raise RuntimeError("the saga with a deadline didn't set a timer")
        run = _in_background if load == Load.BURST else _in_caller
        with saga.consumer(j):
            start = time.perf_counter()
            run(j, saga, job)
            # A worker that has fallen behind still has to pay for these sagas.
            j.wait_for_cursor(saga.name, j.head(), timeout=TIMEOUT_SECONDS)
            return time.perf_counter() - start


def _in_caller(j: Journal, saga: Saga[Order], job: Job) -> None:
    states = [saga.run(j, order_id, order) for order_id, order in job.orders.items()]
    if any(state.status != "done" for state in states):  # The worker may have got to a saga first.
        _wait_until_done(j, saga, job)


def _in_background(j: Journal, saga: Saga[Order], job: Job) -> None:
    for order_id, order in job.orders.items():
        saga.start(j, order_id, order)
    _wait_until_done(j, saga, job)


def _wait_until_done(j: Journal, saga: Saga[Order], job: Job) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    job.is_delivered.wait(TIMEOUT_SECONDS)
    while unfinished := saga.unfinished(j, limit=1):
        if time.monotonic() > deadline:
            raise RuntimeError(f"a saga didn't finish: {unfinished[0]}")
        time.sleep(POLL_SECONDS)


@contextmanager
def with_history(path: Path, *, finished: int, unfinished: int) -> Iterator[partial[float]]:
    """Fill a journal with sagas, and provide a function that returns the seconds for `Saga.unfinished`."""
    job = Job(unfinished)
    saga = new_saga(job)
    if finished:
        _add_finished(path, saga, finished)
    with journal.open(path, create=True, state=saga.reducer) as j:
        for order_id, order in job.orders.items():
            saga.start(j, order_id, order)
        yield partial(_time_search, j, saga, job)


def _add_finished(path: Path, saga: Saga[Order], count: int) -> None:
    """Run one saga, and copy its events for the others. It's much faster to leave out their effects and the reducer."""
    with journal.open(path, create=True, state=saga.reducer) as j:
        saga.run(j, "finished-0", {"account": 0, "cents": 100})
        first, last = j.read(saga.reducer.stream("finished-0"))
    streams = (saga.reducer.stream(f"finished-{number}") for number in range(1, count))
    with journal.open(path, events=type(first.data) | type(last.data)) as j:
        while batch := list(islice(streams, COPIES_PER_COMMIT)):
            j.append_across((stream, event.op_id, event.data) for stream in batch for event in (first, last))


def _time_search(j: Journal, saga: Saga[Order], job: Job) -> float:
    start = time.perf_counter()
    found = saga.unfinished(j)
    seconds = time.perf_counter() - start
    if [state.id for state in found] != sorted(job.orders):
        raise RuntimeError("the list of unfinished sagas is wrong")
    return seconds
