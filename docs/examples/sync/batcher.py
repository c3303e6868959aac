"""Lets the effects that are running at the same time share one request."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

WINDOW_SECONDS = 0.1


class Batcher:
    """Wraps a function that maps a list of items to their results, in order."""

    def __init__(self, send: Callable[[list[Any]], list[Any]]) -> None:
        self._send = send
        self._lock = threading.Lock()
        self._waiting: list[tuple[Any, Future[Any]]] = []

    def __call__(self, item: Any) -> Any:
        """Add an item to the next batch, and wait for its result."""
        future: Future[Any] = Future()
        with self._lock:
            self._waiting.append((item, future))
            is_first = len(self._waiting) == 1
        if is_first:  # This thread sends the batch for all the others.
            time.sleep(WINDOW_SECONDS)
            self._send_waiting()
        return future.result()

    def _send_waiting(self) -> None:
        with self._lock:
            batch, self._waiting = self._waiting, []
        try:
            results = self._send([item for item, _ in batch])
            answers = list(zip(batch, results, strict=True))
        except BaseException as error:
            # The new type keeps an intent's `permanent` from taking the whole
            # request's failure for a verdict on each item.
            for _, future in batch:
                future.set_exception(RuntimeError(f"batch failed: {error!r}"))
            if not isinstance(error, Exception):
                raise
        else:
            for (_, future), result in answers:
                future.set_result(result)
