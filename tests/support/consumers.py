"""Runs a consumer or projection in the foreground, as a worker process does, on a journal of either API."""

from typing import Any

from tests.support.async_adapter import LoopJournal


def run_consumer(j: Any, name: str, **options: Any) -> None:
    """Run a consumer until the journal is closed, or raise the exception that has ended it."""
    _run_block(j, "consumer", name, options)


def run_projection(j: Any, name: str, **options: Any) -> None:
    """Run a projection until the journal is closed, or raise the exception that has ended it."""
    _run_block(j, "projection", name, options)


def _run_block(j: Any, method: str, name: str, options: dict[str, Any]) -> None:
    # Most callers run in a background thread, so their test may close the journal before the block has started.
    with j._handle.until_closed():
        if isinstance(j, LoopJournal):
            j.await_block(method, name, stop_process=False, **options)
        else:
            with getattr(j, method)(name, stop_process=False, **options) as done:
                done.result()
