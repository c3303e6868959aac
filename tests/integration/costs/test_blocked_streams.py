"""The work of a consumer behind waiting events. The benchmark `scale.blocked` measures time and memory."""

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS

pytestmark = pytest.mark.usefixtures("no_timed_work")


class Webhooks:
    """A consumer whose streams fail while they are in `dead`. It counts the calls in the thread that coordinates."""

    def __init__(self, j: journal.Journal, dead: set[str]) -> None:
        self.dead = dead
        self.calls = 0
        self._journal = j

    @contextmanager
    def running(self) -> Iterator[None]:
        def count(*_: object) -> None:
            self.calls += 1

        def intents(event: Committed) -> list[Intent]:
            return [Intent(event.effect_key("send"), lambda: self._send(event.stream), idempotent="forever")]

        def count_in_first_thread(*_: object) -> None:
            threading.setprofile(None)
            sys.setprofile(count)

        threading.setprofile(count_in_first_thread)
        retry = journal.Retry(initial=3600)
        with self._journal.consumer("webhooks", intents=intents, start="beginning", concurrency=8, retry=retry):
            yield

    def wait_for(self, *events: Committed | journal.AlreadyCommitted) -> None:
        for event in events:
            self._journal.wait_for_cursor("webhooks", event.position, only=True, timeout=TIMEOUT_SECONDS)

    def _send(self, stream: str) -> None:
        if stream in self.dead:
            raise journal.NotPerformed("refused")


def test_restart_decodes_only_the_events_that_wait(tmp_path: Path) -> None:
    decoded: list[int] = []

    @dataclass
    class Sale:
        number: int

        def __post_init__(self) -> None:
            decoded.append(self.number)

    with journal.open(tmp_path / "journal", create=True, events=Sale, logger=RecordingLogger()) as j:
        events = [j.append(f"shop-{number % 10}", Sale(number), op_id=str(number)) for number in range(50)]
        webhooks = Webhooks(j, dead={"shop-0"})
        with webhooks.running():
            webhooks.wait_for(*events[-9:])
        new = j.append("shop-1", Sale(51), op_id="51")
        decoded.clear()

        with webhooks.running():
            webhooks.wait_for(new)

    assert set(decoded) == {0, 10, 20, 30, 40, 51}
    assert len(decoded) <= 7  # The first is read again for its retry.


@pytest.mark.parametrize("is_one_stream", [True, False], ids=["one stream", "many streams"])
def test_work_for_each_event_does_not_grow_with_the_waiting_ones(tmp_path: Path, is_one_stream: bool) -> None:
    def calls_per_event(count: int) -> tuple[float, float]:
        """Return the work while the events are deferred, and that of a restart which sends them."""
        dead = ["dead" if is_one_stream else f"dead-{number}" for number in range(count)]
        with journal.open(tmp_path / str(count), create=True, logger=RecordingLogger()) as j:
            # The answers for the healthy streams keep the consumer from probing.
            events = j.append_across(
                (stream, str(number), {}) for number in range(count) for stream in (dead[number], f"live-{number}")
            )
            webhooks = Webhooks(j, set(dead))
            with webhooks.running():
                webhooks.wait_for(*events[1::2])
            deferring = webhooks.calls
            webhooks.dead.clear()
            with webhooks.running():
                webhooks.wait_for(*events)
        return deferring / count, (webhooks.calls - deferring) / count

    few, many = calls_per_event(50), calls_per_event(400)

    assert 100 < many[0] < 1.5 * few[0]
    assert 100 < many[1] < 1.5 * few[1]
