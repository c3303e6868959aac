"""Each saga as a DBOS workflow. It starts in the background without a queue, so nothing limits how many run."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from dbos import DBOS, SetWorkflowID

from benchmarks.latency.outage.load import Load, Providers, Start, Step


@contextmanager
def service(location: str, load: Load, providers: Providers) -> Iterator[Start]:
    """Launch DBOS, and provide the function that starts a saga."""
    DBOS(config={"name": "benchmark", "system_database_url": location, "log_level": "ERROR"})

    @DBOS.step(
        retries_allowed=True,
        interval_seconds=load.backoff_seconds,
        max_interval_seconds=load.backoff_seconds_max,
        max_attempts=sys.maxsize,
    )
    def perform(step: Step, number: int) -> None:
        providers.perform(step, number)

    @DBOS.workflow()
    def saga(number: int, steps: tuple[Step, ...]) -> None:
        for step in steps:
            perform(step, number)

    def start(number: int, steps: tuple[Step, ...]) -> None:
        with SetWorkflowID(f"saga-{number}"):
            DBOS.start_workflow(saga, number, steps)

    DBOS.launch()
    try:
        yield start
    finally:
        DBOS.destroy(destroy_registry=True, workflow_completion_timeout_sec=60)
