"""The work and the memory of a consumer whose named providers fail."""

import gc
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import pytest

import journal
from journal import Committed, Intent
from recovery.scheduling import scheduler
from tests.support.stubs import RecordingLogger
from tests.support.threads import TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.usefixtures("no_timed_work")

SCHEDULING = scheduler.__file__.removesuffix("scheduler.py")


class Webhooks:
    """A consumer whose events have their provider's name as their data. Every provider but "healthy" starts out dead.

    Attributes:
        lines: The lines of the scheduler that have run. A count of calls would miss a loop over all providers.
    """

    def __init__(self, j: journal.Journal) -> None:
        self.lines = 0
        self.is_down = True
        self.has_unsubscribed = False
        self._journal = j

    @contextmanager
    def running(self) -> Iterator[None]:
        def count(frame: FrameType, *_: object) -> Any:
            if not frame.f_code.co_filename.startswith(SCHEDULING):
                return None
            self.lines += 1
            return count

        def count_in_first_thread(*_: object) -> None:
            threading.setprofile(None)
            sys.setprofile(None)
            sys.settrace(count)

        threading.setprofile(count_in_first_thread)
        options: dict[str, Any] = {"concurrency": 8, "retry": journal.Retry(initial=3600)}
        with self._journal.consumer("webhooks", intents=self._intents, start="beginning", **options):
            yield

    def append(self, providers: list[str]) -> int:
        """Append an event for each provider to a new stream, and return the last position."""
        head = self._journal.head()
        events = ((f"shop-{head + number}", "order", name) for number, name in enumerate(providers))
        return self._journal.append_across(events)[-1].position

    def serve_healthy(self, count: int) -> None:
        for _ in range(count):
            self._journal.wait_for_cursor("webhooks", self.append(["healthy"]), only=True, timeout=TIMEOUT_SECONDS)

    def wait_until_deferred(self, count: int) -> None:
        wait_until(lambda: [each.deferred_events for each in self._journal.admin.consumers()] == [count])

    def retry_through(self, last: int) -> None:
        """Retry the failed events, and wait for every event up to a position."""
        self._journal.admin.retry_consumer("webhooks", actor="eve", reason="fixed")
        self._journal.wait_for_cursor("webhooks", last, timeout=TIMEOUT_SECONDS)

    def _intents(self, event: Committed) -> list[Intent]:
        def send() -> None:
            if self.is_down and event.data != "healthy":
                raise journal.NotPerformed("refused")

        def has_unsubscribed() -> bool:
            return self.has_unsubscribed and event.data != "healthy"

        options: dict[str, Any] = {"idempotent": 3600, "on_uncertain": "stop", "give_up_if": has_unsubscribed}
        return [Intent(event.effect_key("send"), send, provider=event.data, **options)]


@contextmanager
def opened() -> Iterator[Webhooks]:
    with journal.open(":memory:", create=True, logger=RecordingLogger()) as j:
        yield Webhooks(j)


@pytest.mark.parametrize("streams_per_name", [1_000, 3], ids=["waiting streams", "failed names"])
def test_ten_times_the_backlog_costs_at_most_twelve_times_as_much(streams_per_name: int) -> None:
    def lines(count: int) -> tuple[int, int]:
        """Return the work of taking in a backlog, and that of sending it."""
        with opened() as webhooks:
            last = webhooks.append([f"bank-{number // streams_per_name}" for number in range(count)])
            with webhooks.running():
                webhooks.wait_until_deferred(count)
                taking_in = webhooks.lines
                webhooks.is_down = False
                webhooks.retry_through(last)
            return taking_in, webhooks.lines - taking_in

    few, many = lines(90), lines(900)

    assert few[0] < many[0] <= 12 * few[0]
    assert few[1] < many[1] <= 12 * few[1]


@pytest.mark.slow(nightly=True)
def test_names_that_have_failed_and_ended_leave_no_work_and_a_bounded_memory_behind() -> None:
    def lines_for_healthy_events() -> int:
        before = webhooks.lines
        webhooks.serve_healthy(20)
        return webhooks.lines - before

    def count_objects() -> int:
        gc.collect()
        return sum(str(type(each).__module__).startswith(scheduler.__package__ or "") for each in gc.get_objects())

    with opened() as webhooks, webhooks.running():
        webhooks.serve_healthy(1)
        lines_before, objects_before = lines_for_healthy_events(), count_objects()
        last = webhooks.append([f"bank-{number}" for number in range(2_000)])
        webhooks.wait_until_deferred(2_000)
        assert count_objects() > objects_before + 2_000

        webhooks.has_unsubscribed = True  # The events end without an answer that would close their circuits.
        webhooks.retry_through(last)

        assert lines_for_healthy_events() < 1.5 * lines_before
        # The streaks of the last 1,000 names are kept until they answer, and each takes ten objects.
        assert count_objects() < objects_before + 20 + 1_000 * 10
