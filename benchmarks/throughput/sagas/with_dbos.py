"""Each saga as a DBOS workflow, whose ID keeps it from running twice.

A burst starts the workflows in the background without a queue, which would add commits and polling.
"""

import time
from collections.abc import Callable
from pathlib import Path

from dbos import DBOS, SetWorkflowID

from benchmarks.support.peer_dbos import configure_on_sqlite
from benchmarks.throughput.sagas.job import STEPS, Job, Order

Workflow = Callable[[str, Order], None]


def run_sagas(directory: Path, url: str | None, job: Job, *, is_burst: bool) -> float:
    """Launch DBOS, and return the seconds from starting the first saga until all are recorded as done."""
    if url is None:
        configure_on_sqlite(directory, has_wal=True)
    else:
        DBOS(config={"name": "benchmark", "system_database_url": url, "log_level": "ERROR"})

    @DBOS.step()
    def perform(step: str, order_id: str, order: Order) -> str:
        return job.perform(step, order_id, order)

    @DBOS.workflow()
    def saga(order_id: str, order: Order) -> None:
        for step in STEPS:
            perform(step, order_id, order)

    run = _in_background if is_burst else _in_caller
    DBOS.launch()
    try:
        start = time.perf_counter()
        run(saga, job)
        return time.perf_counter() - start
    finally:
        DBOS.destroy(destroy_registry=True)


def _in_caller(saga: Workflow, job: Job) -> None:
    for order_id, order in job.orders.items():
        with SetWorkflowID(order_id):
            saga(order_id, order)


def _in_background(saga: Workflow, job: Job) -> None:
    handles = []
    for order_id, order in job.orders.items():
        with SetWorkflowID(order_id):
            handles.append(DBOS.start_workflow(saga, order_id, order))
    for handle in handles:
        handle.get_result()
