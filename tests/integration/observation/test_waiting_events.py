"""What an operator sees and can do while events aren't ready, because `intents` has raised `RetryAfter`."""

import html
from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter
from journal.admin import CursorStatus
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.operators import BY
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import wait_until

MINUTE = timedelta(minutes=1)
HOUR = timedelta(hours=1)
ALARMING_WORDS = ("Blocked", "blocked", "Error", "Failed events", "journal park", "Park the event", "--dismiss")


class Cloud:
    """Each tenant is a stream, which isn't ready while it is in `running`. A tenant named "broken" fails."""

    def __init__(self, j: Journal, clock: ManualClock) -> None:
        self.j = j
        self.clock = clock
        self.running: set[str] = set()
        self.polls: Counter[str] = Counter()
        self.mailed: list[str] = []

    def sign_up(self, *tenants: str, is_running: bool = True) -> int:
        if is_running:
            self.running.update(tenants)
        return max(self.j.append(tenant, "signed up", op_id="sign-up").position for tenant in tenants)

    def intents(self, event: Committed) -> Iterator[Intent]:
        self.polls[event.stream] += 1
        if event.stream in self.running:
            raise RetryAfter(HOUR.total_seconds())
        if event.stream.startswith("broken"):
            yield Intent(event.effect_key("charge"), raising(NotPerformed("the bank is down")), provider="bank")
        yield Intent(event.effect_key("mail"), partial(self.mailed.append, event.stream), provider="mail")

    def consumer(self, concurrency: int = 2) -> Any:
        options: dict[str, Any] = {"concurrency": concurrency, "retry": Retry(initial=HOUR)}
        return self.j.consumer("tenants", intents=self.intents, start="beginning", **options)

    def recover(self) -> None:
        self.j.recover("tenants", intents=self.intents, start="beginning")

    def status(self) -> CursorStatus:
        (cursor,) = self.j.admin.consumers()
        return cursor

    def verdict(self) -> tuple[str | None, bool]:
        return self.status().reason, self.j.admin.status().needs_operator

    def wait_for_polls(self, count: int) -> None:
        wait_until(lambda: [each.not_ready for each in self.j.admin.consumers()] == [count])

    def poll_after(self, duration: timedelta) -> None:
        """Let time pass, in which the running consumer has kept polling."""
        self.clock.advance(duration)
        self.j.admin.retry_consumer("tenants", **BY)
        wait_until(self._has_polled)

    def _has_polled(self) -> bool:
        polls = (self.j.admin.consumers(stream=tenant)[0].retry_at for tenant in sorted(self.running)[-3:])
        return all(at is not None and at > self.clock.now + 50 * MINUTE for at in polls)

    def metric(self, name: str) -> float:
        (family,) = (each for each in JournalCollector(self.j).collect() if each.name == name)
        return family.samples[0].value


def main_part(page: str) -> str:
    return html.unescape(page.partition("<main")[2].partition("</main>")[0])


@pytest.fixture
def location(new_journal_location: Any) -> Any:
    return new_journal_location()


@pytest.fixture
def cloud(location: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cloud]:
    # A probe would turn an event that waits for the bank into a failed one while the test looks at it.
    monkeypatch.setattr("recovery.scheduling.breaker.Breaker.probe_at", lambda _: float("inf"))
    clock = ManualClock()
    with journal.open(location, create=True, clock=clock, logger=RecordingLogger()) as j:
        yield Cloud(j, clock)


@pytest.mark.parametrize("concurrency", [1, 2])
def test_command_and_pages_show_a_wait_but_no_failure(location: Any, concurrency: int) -> None:
    with journal.open(location, create=True) as j:  # The command uses the real time.
        cloud = Cloud(j, ManualClock())
        cloud.sign_up("ann")
        with cloud.consumer(concurrency), mounted(j) as client:
            cloud.wait_for_polls(1)
            pages = [main_part(client.get(path).text) for path in ("consumers", "consumer?name=tenants")]
            overview = client.get("").text
    results = [run("status", location), run("status", location, "--stream", "ann")]

    assert [result.exit_code for result in results] == [0, 0]
    assert results[1].stdout.startswith("No action required")
    assert 'class="headline accepted"' in overview
    for text in (*pages, *(" ".join(result.stdout.split()) for result in results)):
        assert "1 event is not ready" in text
        assert [word for word in ALARMING_WORDS if word in text] == []


def test_wait_of_recover_raises_the_alarm_only_once_a_later_event_has_waited(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    for _ in range(2):
        cloud.clock.advance(timedelta(days=3))
        cloud.recover()
    assert cloud.verdict() == ("waiting", False)
    assert (cloud.status().retry_at, cloud.status().unread_seconds) == (cloud.clock.now + HOUR, 0)

    cloud.sign_up("bob", is_running=False)
    cloud.clock.advance(4 * MINUTE)
    assert cloud.verdict() == ("waiting", False)
    cloud.clock.advance(MINUTE)
    assert cloud.verdict() == ("waiting", True)
    assert cloud.status().error is None
    assert "concurrency" in str(cloud.status().advice)


def test_wait_of_a_single_worker_raises_the_alarm_only_once_a_later_event_has_waited(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    with cloud.consumer(concurrency=1):
        cloud.wait_for_polls(1)
        cloud.poll_after(timedelta(days=6))
        assert cloud.verdict() == ("waiting", False)
        cloud.sign_up("bob", is_running=False)
        cloud.clock.advance(5 * MINUTE)
        assert cloud.verdict() == ("waiting", True)


@pytest.mark.parametrize("concurrency", [1, 2])
def test_event_that_is_polled_for_a_week_needs_an_operator(cloud: Cloud, concurrency: int) -> None:
    cloud.sign_up("ann")
    with cloud.consumer(concurrency):
        cloud.wait_for_polls(1)
        cloud.poll_after(timedelta(days=8))
        assert cloud.verdict() == ("waiting", True)
        assert "polled for a week" in str(cloud.status().advice)


def test_concurrent_consumer_with_many_long_polls_is_green(cloud: Cloud) -> None:
    cloud.sign_up(*(f"tenant {number:03}" for number in range(300)))
    cloud.j.append("tenant 000", "upgraded", op_id="upgrade")
    with cloud.consumer():
        cloud.wait_for_polls(300)
        cloud.poll_after(5 * HOUR)
        status = cloud.status()
        assert cloud.verdict() == ("waiting", False)
        assert (status.stream, status.waiting, status.behind_not_ready) == ("tenant 000", (), 1)
        assert cloud.metric("journal_consumer_not_ready_events") == 300
        for name in ("unread_age_seconds", "at_limit", "blocked_groups"):
            assert cloud.metric(f"journal_consumer_{name}") == 0

        cloud.sign_up("broken", is_running=False)  # Its row comes after a full page of polls.
        wait_until(lambda: cloud.status().blocked_groups)
        assert [event.stream for event in cloud.status().waiting] == ["broken"]
        with mounted(cloud.j) as client:
            assert "1 in all, oldest first" in client.get("consumer?name=tenants").text


@pytest.mark.parametrize("concurrency", [1, 2])
def test_dead_worker_is_reported_five_minutes_after_a_poll_was_due(cloud: Cloud, concurrency: int) -> None:
    cloud.sign_up("ann")
    with cloud.consumer(concurrency):
        cloud.wait_for_polls(1)
    cloud.clock.advance(HOUR + 3 * MINUTE)
    assert cloud.verdict() == ("waiting", False)
    cloud.clock.advance(3 * MINUTE)
    assert cloud.verdict() == ("unattended", True)


def test_old_wait_neither_hides_an_outage_nor_makes_it_seem_old(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    with cloud.consumer():
        cloud.wait_for_polls(1)
        cloud.poll_after(timedelta(days=6))
        assert cloud.verdict() == ("waiting", False)
        failed = []
        for number in range(2):
            failed.append(cloud.sign_up(f"broken {number}", is_running=False))
            wait_until(lambda: cloud.status().blocked_groups == len(failed))
        cloud.sign_up("broken bob", is_running=False)
        wait_until(lambda: [each.waiting_groups for each in cloud.status().open_circuits] == [1])
        assert cloud.verdict() == ("failed", False)

        for position in failed:
            cloud.j.admin.park_event("tenants", position, **BY)
        wait_until(lambda: cloud.status().deferred_events == 2 and cloud.status().open_circuits)
        cloud.clock.advance(5 * MINUTE)
        assert cloud.verdict() == ("circuit-open", True)


def test_recover_before_a_concurrent_consumer_raises_no_alarm(cloud: Cloud) -> None:
    cloud.sign_up("ann", "bob")
    cloud.sign_up("cyd", is_running=False)
    with cloud.consumer():
        wait_until(lambda: cloud.mailed)
        cloud.wait_for_polls(2)
    cloud.clock.advance(30 * MINUTE)

    cloud.recover()
    assert cloud.verdict() == ("waiting", False)
    with cloud.consumer():
        cloud.j.wait_for_cursor("tenants", cloud.sign_up("dan", is_running=False), only=True)
        cloud.clock.advance(30 * MINUTE)
        assert cloud.verdict() == ("waiting", False)


def test_first_concurrent_consumer_ends_the_alarm_of_recover(cloud: Cloud) -> None:
    cloud.sign_up("ann", "bob")
    cloud.clock.advance(30 * MINUTE)
    cloud.recover()
    assert cloud.verdict() == ("waiting", True)
    with cloud.consumer():
        cloud.wait_for_polls(2)
        assert cloud.verdict() == ("waiting", False)


@pytest.mark.parametrize("concurrency", [1, 2])
def test_erased_wait_is_not_shown_and_does_not_hide_a_dead_worker(cloud: Cloud, concurrency: int) -> None:
    cloud.sign_up("ann")
    with cloud.consumer(concurrency):
        cloud.wait_for_polls(1)
    with pytest.raises(journal.errors.InvalidCompactionError):
        cloud.j.admin.erase_stream("ann", **BY)
    assert cloud.verdict() == ("waiting", False)
    cloud.j.admin.move_cursor("tenants", "end", **BY)
    cloud.j.admin.erase_stream("ann", **BY)
    cloud.clock.advance(2 * HOUR)
    assert cloud.verdict() == (None, False)

    cloud.sign_up("bob", is_running=False)
    cloud.clock.advance(5 * MINUTE)
    assert cloud.verdict() == ("unattended", True)


@pytest.mark.parametrize("concurrency", [1, 2])
@pytest.mark.parametrize("action", ["retry", "park", "dismiss", "move"])
def test_operator_can_end_a_wait(cloud: Cloud, action: str, concurrency: int) -> None:
    admin = cloud.j.admin
    position = cloud.sign_up("ann")
    with cloud.consumer(concurrency):
        cloud.wait_for_polls(1)
        cloud.running.clear()
        if action == "retry":
            assert admin.retry_consumer("tenants", **BY)
        elif action == "park":
            admin.park_event("tenants", position, **BY)
        elif action == "dismiss":
            assert admin.dismiss_stream("tenants", "ann", **BY).events == 1
        else:
            admin.move_cursor("tenants", position, **BY)
        cloud.j.wait_for_cursor("tenants", cloud.sign_up("bob", is_running=False))
        assert (cloud.status().not_ready, cloud.verdict()) == (0, (None, False))
    assert sorted(cloud.mailed) == (["ann", "bob"] if action == "retry" else ["bob"])


@pytest.mark.parametrize("concurrency", [1, 2])
def test_paused_consumer_is_not_stuck_behind_a_wait(cloud: Cloud, concurrency: int) -> None:
    position = cloud.sign_up("ann")
    with cloud.consumer(concurrency):
        cloud.wait_for_polls(1)
        cloud.j.admin.pause("tenants", **BY)
        cloud.sign_up("bob")
        cloud.clock.advance(3 * HOUR)
        assert (cloud.verdict(), cloud.status().retry_at) == (("paused", False), None)

        cloud.running.clear()
        cloud.j.admin.resume("tenants", **BY)
        cloud.j.admin.retry_consumer("tenants", **BY)
        cloud.j.wait_for_cursor("tenants", position)
