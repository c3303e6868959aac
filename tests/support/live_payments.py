"""A concurrent consumer whose effects run for as long as a test holds them. Processes share it through files."""

import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final

import journal
from journal import Committed, Intent, Journal, Retry
from tests.support.async_adapter import AsyncFacade
from tests.support.lines import append_line, read_lines
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS, wait_until

NAME: Final = "payments"
RETRY: Final = Retry(initial=0.05, maximum=0.05)


class Payments:
    """Each event has one effect. Both have a name such as "ann/charge", whose first part is the stream.

    Attributes:
        read: The events that the consumer in this process has read, whether or not they have started.
    """

    def __init__(self, directory: Path) -> None:
        self.provider = FileProvider(directory / "provider")
        self.read: list[str] = []
        self._directory = directory

    def consumer(self, j: Journal, **options: Any) -> contextlib.AbstractContextManager[object]:
        options = {"intents": self.intents, "concurrency": 4, **options}
        return j.consumer(NAME, start="beginning", ordered_by=self._order, retry=RETRY, **options)

    def intents(self, event: Committed) -> list[Intent]:
        name = event.op_id
        return [Intent(name, run=partial(self._run, name), reconcile=lambda: self.provider.look_up(name))]

    def start(self, j: Journal, name: str) -> None:
        """Append an event, and wait for its delivery. Its effect then runs until `release`."""
        self.hold(name)
        append(j, name)
        self.wait_for(name)

    def hold(self, name: str) -> None:
        self._hold_file(name).touch()

    def release(self, name: str) -> None:
        self._hold_file(name).unlink()

    def wait_for(self, name: str) -> None:
        wait_until(lambda: name in self.sent())

    def sent(self) -> list[str]:
        """Return the deliveries in order."""
        return read_lines(self._directory / "sent")

    def _order(self, event: Committed) -> str:
        self.read.append(event.op_id)
        return event.stream

    def _run(self, name: str) -> int:
        proof = self.provider.deliver(name)
        append_line(self._directory / "sent", name)
        wait_until(lambda: not self._hold_file(name).exists())
        return proof

    def _hold_file(self, name: str) -> Path:
        return self._directory / f"{name.replace('/', '-')}.held"


def append(j: Journal, *names: str) -> int:
    """Append events in one commit, and return the position of the last."""
    events = j.append_across([(name.partition("/")[0], name, {}) for name in names])
    return events[-1].position


def wait_for_cursor(j: Journal, position: int) -> None:
    j.wait_for_cursor(NAME, position, timeout=TIMEOUT_SECONDS)


@contextlib.contextmanager
def open_with(api: str, location: str, **options: Any) -> Iterator[Journal]:
    """Open a journal with the "sync" or the "async" API. Its methods block in both cases."""
    with contextlib.closing(AsyncFacade()) as facade:
        opener: Any = facade if api == "async" else journal
        with opener.open(location, create=True, grace=0, **options) as j:
            yield j
