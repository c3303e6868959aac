"""`RetryAfter` from `intents`, for a service that starts an operation in a cloud and polls it."""

from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

from journal import Committed, Execute, Intent, Journal, NotPerformed, Retry, RetryAfter, Settled, Stop
from tests.support.operators import BY
from tests.support.stubs import START_TIME, RecordingLogger, Stub, raising
from tests.support.threads import wait_until

HOUR = 3_600
QUICK = Retry(initial=0.001, maximum=0.001, stuck_after=3)


class DeclinedError(Exception):
    pass


def retry_after(seconds: float) -> RetryAfter:
    error = RetryAfter(seconds)
    error.delay = seconds  # It may be below the usual minimum of a second.
    return error


def throttled_command(_: object) -> None:
    raise retry_after(0.001)


class Cloud:
    """Each tenant is a stream. Its operation runs for as long as the tenant is in `running`."""

    def __init__(self, open_journal: Callable[..., Journal]) -> None:
        self.log = RecordingLogger()
        self.errors: list[BaseException] = []
        self.j = open_journal(logger=self.log, on_error=self.errors.append)
        self.running: set[str] = set()
        self.polls: Counter[str] = Counter()
        self.sent: list[str] = []
        self.delay = 0.005

    def sign_up(self, *tenants: str, is_running: bool = True) -> int:
        if is_running:
            self.running.update(tenants)
        return max(self.j.append(tenant, "signed up", op_id="sign-up").position for tenant in tenants)

    def poll(self, tenant: str) -> str:
        self.polls[tenant] += 1
        if tenant in self.running:
            raise retry_after(self.delay)
        return "ready"

    def send(self, event: Committed, step: str) -> Intent:
        return Intent(event.effect_key(step), partial(self.sent.append, f"{step} {event.stream}"))

    def steps(self, event: Committed) -> Iterator[Intent]:
        yield self.send(event, "create")
        self.poll(event.stream)
        yield self.send(event, "mail")

    def recover(self, intents: Any = None, **options: Any) -> Settled:
        return self.j.recover("tenants", intents=intents or self.steps, start="beginning", **options)

    def consumer(self, intents: Any = None, **options: Any) -> Any:
        defaults: dict[str, Any] = {"concurrency": 2, "retry": QUICK}
        return self.j.consumer("tenants", intents=intents or self.steps, start="beginning", **defaults | options)

    def alarms(self) -> list[str]:
        return [line.event for line in self.log.lines if line.level in ("warning", "error")]


@pytest.fixture
def cloud(open_journal: Callable[..., Journal]) -> Cloud:
    created = Cloud(open_journal)
    created.log.lines.clear()
    return created


def reason_of(settled: Settled) -> str | None:
    return settled.stopped.reason if settled.stopped else None


def test_waiting_stop_without_a_time_can_be_printed() -> None:
    stop = Stop(1, "ann", "signed-up", None, "waiting", RuntimeError("a test double"))

    assert str(stop).endswith("(waiting): RuntimeError: a test double")


@pytest.mark.parametrize("cursor", ["tenants", 0])
def test_recover_stops_until_the_event_is_ready(cloud: Cloud, cursor: str | int) -> None:
    cloud.delay = 5
    cloud.sign_up("ann")
    stop = cloud.j.recover(cursor, intents=cloud.steps).stopped
    assert stop is not None
    assert (stop.reason, stop.key, stop.retry_at) == ("waiting", None, START_TIME + timedelta(seconds=5))
    assert str(stop).endswith("(waiting): the event isn't ready; call again at 2023-11-14 22:13:25 UTC")

    cloud.running.clear()
    assert cloud.j.recover(cursor, intents=cloud.steps).stopped is None
    assert (cloud.sent, cloud.alarms()) == (["create ann", "mail ann"], [])


def test_recover_sleeps_through_waits_within_max_sleep(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    assert cloud.recover(Stub(retry_after(0.001), []), max_sleep=30).stopped is None


def test_step_records_only_the_poll_that_succeeds(open_journal: Callable[..., Journal]) -> None:
    j = open_journal()
    poll = Stub(RetryAfter(5), RetryAfter(5), "address")

    def steps(_: Committed) -> list[Intent]:
        j.step("ready", poll)
        return []

    head = j.append("ann", "signed up", op_id="sign-up").position
    assert [reason_of(j.recover(0, intents=steps)) for _ in range(2)] == ["waiting", "waiting"]
    assert j.head() == head
    assert [reason_of(j.recover(0, intents=steps)) for _ in range(2)] == [None, None]
    assert poll.count == 3


def test_handler_may_wait_too(cloud: Cloud) -> None:
    def undo(event: Committed, _: object) -> Iterator[Intent]:
        cloud.poll(event.stream)
        yield cloud.send(event, "mail")

    def steps(event: Committed) -> list[Intent]:
        decline = raising(DeclinedError())
        return [Intent("charge", decline, permanent=DeclinedError, on_permanent_failure=partial(undo, event))]

    cloud.sign_up("ann")
    assert [reason_of(cloud.recover(steps)) for _ in range(2)] == ["waiting", "waiting"]
    cloud.running.clear()
    assert cloud.recover(steps).stopped is None
    assert cloud.sent == ["mail ann"]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_polls_are_no_failures_and_leave_no_trace(cloud: Cloud, concurrency: int) -> None:
    position = cloud.sign_up("ann")
    with cloud.consumer(concurrency=concurrency, retry=Retry(initial=HOUR, stuck_after=1)):
        wait_until(lambda: cloud.polls["ann"] >= 2)
        head = cloud.j.head()
        wait_until(lambda: cloud.polls["ann"] >= 8)
        assert cloud.j.head() == head
        assert not cloud.j.admin.status().needs_operator
        cloud.running.clear()
        cloud.j.wait_for_cursor("tenants", position)
    assert (cloud.sent, cloud.alarms(), cloud.errors) == (["create ann", "mail ann"], [], [])
    assert cloud.log.named("consumer_waiting")[0].values["stream"] == "ann"


def test_wait_blocks_only_its_own_stream_and_opens_no_breaker(cloud: Cloud) -> None:
    cloud.delay = HOUR
    tenants = [f"tenant {number}" for number in range(10)]
    cloud.sign_up(*tenants)
    cloud.j.append(tenants[0], "upgraded", op_id="upgrade")
    with cloud.consumer(retry=Retry(initial=HOUR)):
        cloud.j.wait_for_cursor("tenants", cloud.sign_up("bob", is_running=False), only=True)
        wait_until(lambda: len(cloud.polls) == 11)
    assert set(cloud.polls.values()) == {1}
    assert sorted(cloud.sent) == sorted([*(f"create {each}" for each in tenants), "create bob", "mail bob"])


def test_restart_polls_at_once(cloud: Cloud) -> None:
    cloud.delay = HOUR
    position = cloud.sign_up("ann")
    with cloud.consumer():
        wait_until(lambda: cloud.log.named("consumer_waiting"))
    cloud.running.clear()
    with cloud.consumer():
        cloud.j.wait_for_cursor("tenants", position)
    assert cloud.sent == ["create ann", "mail ann"]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_resent_event_may_wait(cloud: Cloud, concurrency: int) -> None:
    def steps(event: Committed) -> Iterator[Intent]:
        yield Intent("charge", charge, permanent=DeclinedError)
        yield from cloud.steps(event)

    charge = Stub(DeclinedError(), "receipt")
    position = cloud.sign_up("ann")
    with cloud.consumer(steps, concurrency=concurrency):
        cloud.j.wait_for_cursor("tenants", position)
        cloud.j.admin.resolve("charge", NotPerformed(), resend=True, **BY)
        wait_until(lambda: cloud.polls["ann"] >= 4)
        cloud.running.clear()
        wait_until(lambda: "mail ann" in cloud.sent)
    assert (cloud.sent, charge.count) == (["create ann", "mail ann"], 2)


@pytest.mark.parametrize("concurrency", [1, 2])
@pytest.mark.parametrize("cause", ["failing poll", "run_effect", "give_up_if", "command"])
def test_anything_but_a_wait_raises_the_alarm(cloud: Cloud, cause: str, concurrency: int) -> None:
    throttled = raising(retry_after(0.001))

    def steps(_: Committed) -> Iterator[Intent | Execute]:
        if cause == "failing poll":  # A missed deadline is such an exception too.
            raise TimeoutError
        if cause == "run_effect":
            cloud.j.run_effect("quota", throttled, idempotent="forever")
        yield (
            Execute(throttled_command, name="upgrade")
            if cause == "command"
            else Intent("mail", str, give_up_if=throttled)
        )

    cloud.sign_up("ann")
    with cloud.consumer(steps, concurrency=concurrency):
        wait_until(lambda: "consumer_stuck" in cloud.alarms())
        assert cloud.j.admin.status().needs_operator
    assert isinstance(cloud.errors[0], TimeoutError if cause == "failing poll" else RetryAfter)


def test_throttled_projection_raises_the_alarm(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    with cloud.j.projection("search", apply=raising(retry_after(0.001)), checkpoint=lambda: 0, retry=QUICK):
        wait_until(lambda: "consumer_stuck" in cloud.alarms())


@pytest.mark.parametrize("concurrency", [1, 2])
def test_wait_does_not_reset_the_attempts_of_a_failing_effect(cloud: Cloud, concurrency: int) -> None:
    def steps(event: Committed) -> Iterator[Intent]:
        cloud.polls[event.stream] += 1
        if cloud.polls[event.stream] % 2 == 0:
            raise retry_after(0.001)
        yield Intent("charge", raising(NotPerformed("the bank is down")))

    cloud.sign_up("ann")
    with cloud.consumer(steps, concurrency=concurrency):
        wait_until(lambda: "consumer_stuck" in cloud.alarms())


@pytest.mark.slow
@pytest.mark.parametrize("attempts", [1, 2], ids=["open", "uncertain"])
def test_wait_does_not_lift_the_in_doubt_limit(cloud: Cloud, attempts: int) -> None:
    def steps(event: Committed) -> Iterator[Intent]:
        cloud.polls[event.stream] += 1
        if cloud.polls[event.stream] > attempts:
            raise retry_after(0.001)
        yield Intent(event.effect_key("charge"), charge)

    charge = Stub(TimeoutError())
    cloud.sign_up(*"abcdef")
    for _ in range(2):  # A restart has to find the effects again.
        with cloud.consumer(steps):
            polls = cloud.polls.total()
            wait_until(lambda: cloud.polls.total() > polls + 40)  # noqa: B023 - called at once
    assert charge.count == 4


@pytest.mark.parametrize("cursor", ["tenants", 0])
@pytest.mark.parametrize("error", [NotPerformed(), TimeoutError()], ids=["failed", "uncertain"])
def test_recover_does_not_call_it_a_wait_while_an_effect_is_unfinished(cloud: Cloud, cursor: Any, error: Any) -> None:
    cloud.sign_up("ann")
    for _ in range(2):
        cloud.j.recover(cursor, intents=lambda _: [Intent("charge", raising(error))])
    assert reason_of(cloud.j.recover(cursor, intents=raising(RetryAfter(5)))) == "failed"


def test_event_without_a_group_cannot_block_all_others_silently(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    with cloud.consumer(raising(retry_after(0.001)), ordered_by=raising(KeyError("tenant"))):
        wait_until(lambda: "consumer_stuck" in cloud.alarms())


def test_another_consumers_failure_does_not_turn_a_wait_into_a_throttle(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    assert cloud.j.recover("mail", intents=lambda _: [Intent("welcome", raising(TimeoutError()))]).stopped
    assert reason_of(cloud.recover()) == "waiting"


def test_wait_follows_an_effect_that_has_succeeded_at_its_retry(cloud: Cloud) -> None:
    def steps(event: Committed) -> Iterator[Intent]:
        yield Intent("charge", charge, idempotent="forever")
        yield from cloud.steps(event)

    charge = Stub(TimeoutError(), "receipt")
    cloud.sign_up("ann")
    with cloud.consumer(steps):
        wait_until(lambda: cloud.polls["ann"] >= 8)
    assert "consumer_stuck" not in cloud.alarms()


def test_throttle_that_passes_through_intents_stops_recover_for_its_delay(cloud: Cloud) -> None:
    cloud.sign_up("ann")
    stop = cloud.recover(lambda _: cloud.j.run_effect("quota", raising(RetryAfter(7)))).stopped
    assert stop is not None
    assert (stop.reason, stop.retry_at) == ("failed", START_TIME + timedelta(seconds=7))
