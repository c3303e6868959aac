"""A consumer with several workers is killed while some of its streams wait, and the others go on."""

import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from tests.support.consumers import run_consumer
from tests.support.live_payments import NAME, Payments, append, open_with
from tests.support.processes import KILLED, Processes, crash, receive_from_parent, send_to_parent
from tests.support.threads import TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.slow

BY: dict[str, Any] = {"actor": "eve", "reason": "test"}
HOURLY = Retry(initial=3600)
Intents = Callable[[Payments, Committed], list[Intent]]


@pytest.fixture
def payments(tmp_path: Path) -> Payments:
    return Payments(tmp_path)


@pytest.fixture
def location(tmp_path: Path) -> str:
    return str(tmp_path / "journal")


@pytest.fixture
def j(location: str) -> Iterator[Journal]:
    with journal.open(location, create=True) as j:
        yield j


def consume(location: str, payments: Payments, intents: Intents = Payments.intents) -> None:
    with open_with("sync", location) as j:
        run_consumer(j, NAME, intents=partial(intents, payments), start="beginning", concurrency=4, retry=HOURLY)


def wait_for_event(j: Journal, position: int) -> None:
    j.wait_for_cursor(NAME, position, timeout=TIMEOUT_SECONDS, only=True)


def wait_until_waiting(j: Journal, *expected: tuple[str, str, int]) -> None:
    """Wait until the status lists these events, each with its reason and its number of attempts."""

    def is_listed() -> bool:
        waiting = [each for cursor in j.admin.status().cursors for each in cursor.waiting]
        return tuple((each.op_id, each.reason, each.attempts) for each in waiting) == expected

    wait_until(is_listed)


def with_new_keys(payments: Payments, event: Committed) -> list[Intent]:
    return [Intent(("v2", event.op_id), each.run, idempotent=False) for each in payments.intents(event)]


def test_release_with_new_keys_repeats_nothing_that_finished_during_a_slow_call(
    processes: Processes, location: str, j: Journal, payments: Payments
) -> None:
    later = [f"customer {number % 10}/charge {number}" for number in range(200)]
    worker = processes.start(consume, location, payments)
    payments.start(j, "ann/charge")
    append(j, *later[:-1])
    wait_until(lambda: len(payments.sent()) == len(later))
    wait_for_event(j, append(j, later[-1]))
    assert worker.kill() == KILLED

    processes.start(consume, location, payments, with_new_keys)
    wait_for_event(j, append(j, "customer 9/refund"))
    wait_until_waiting(j, ("ann/charge", "orphaned", 1))

    assert sorted(payments.sent()) == sorted(["ann/charge", *later, "customer 9/refund"])


def without_tenants(payments: Payments, event: Committed) -> list[Intent]:
    raise KeyError(event.stream)


def die_in_intents(payments: Payments, event: Committed) -> list[Intent]:
    if event.stream == "gone":
        raise KeyError(event.stream)
    return crash() if event.stream == "eve" else payments.intents(event)


def die_in_effect(payments: Payments, event: Committed) -> list[Intent]:
    def run() -> None:
        send_to_parent("running")
        receive_from_parent()
        crash()

    if event.stream == "eve":
        return [Intent(event.op_id, run, idempotent="forever")]
    return die_in_intents(payments, event)


@pytest.mark.parametrize("intents", [die_in_intents, die_in_effect])
def test_resend_fails_after_three_crashes_although_other_streams_make_progress(
    processes: Processes, location: str, j: Journal, payments: Payments, intents: Intents
) -> None:
    admin, poison = j.admin, append(j, "gone/charge", "eve/charge")
    worker = processes.start(consume, location, payments, without_tenants)
    wait_until_waiting(j, ("gone/charge", "error", 1), ("eve/charge", "error", 1))
    worker.kill()
    admin.park_event(NAME, poison, **BY)
    admin.retry_consumer(NAME, position=poison, **BY)

    for number in range(2):  # The kill above was the first death.
        append(j, f"gone/mail {number}")  # A start saves this as waiting, with the next failure of its stream.
        worker = processes.start(consume, location, payments, intents)
        if intents is die_in_effect:
            worker.receive()
            wait_for_event(j, append(j, f"bob/charge {number}"))
            worker.send("crash")
        assert worker.wait() == KILLED
    append(j, "gone/last mail", "eve/refund")
    worker = processes.start(consume, location, payments, intents)

    def is_given_up() -> bool:
        assert worker.poll() is None
        return [each.action for each in admin.status().cursors[0].parked] == ["failed"]

    wait_until(is_given_up)
    assert "has died 3 times" in admin.status().cursors[0].parked[0].error
    wait_for_event(j, append(j, "bob/refund"))
    assert "eve/refund" not in payments.sent()

    admin.retry_consumer(NAME, position=poison, **BY)  # This starts the count again, so the event gets another attempt.
    if intents is die_in_effect:
        worker.receive()
        worker.send("crash")
    assert worker.wait() == KILLED


def test_deaths_between_the_attempts_of_a_resend_do_not_count_against_it(
    processes: Processes, location: str, j: Journal, payments: Payments
) -> None:
    admin, failing = j.admin, append(j, "gone/charge")
    worker = processes.start(consume, location, payments, die_in_intents)
    wait_until_waiting(j, ("gone/charge", "error", 1))
    worker.kill()
    admin.park_event(NAME, failing, **BY)
    admin.retry_consumer(NAME, position=failing, **BY)

    for attempt in range(2, 6):
        worker = processes.start(consume, location, payments, die_in_intents)
        wait_until_waiting(j, ("gone/charge", "error", attempt))
        wait_for_event(j, append(j, f"bob/charge {attempt}"))
        worker.kill()

    assert [each.action for each in admin.status().cursors[0].parked] == ["retry"]


def hang_until_told(payments: Payments, event: Committed) -> list[Intent]:
    def run() -> None:
        send_to_parent("running")
        if receive_from_parent() == "time out":
            raise TimeoutError

    return [Intent(event.op_id, run, idempotent="forever")] if event.stream == "eve" else payments.intents(event)


def test_event_runs_alone_only_after_three_attempts_without_a_saved_failure(
    processes: Processes, location: str, j: Journal, payments: Payments
) -> None:
    append(j, "eve/charge")
    for attempt in (1, 2, 3):
        worker = processes.start(consume, location, payments, hang_until_told)
        worker.receive()
        worker.send("time out")
        wait_until_waiting(j, ("eve/charge", "failed", attempt))
        worker.kill()

    for number in range(3):
        worker = processes.start(consume, location, payments, hang_until_told)
        worker.receive()
        wait_for_event(j, append(j, f"bob/charge {number}"))
        worker.kill()

    worker = processes.start(consume, location, payments, hang_until_told)
    worker.receive()
    last = append(j, "bob/refund")
    time.sleep(0.2)  # This gives the refund time to start too early.
    assert "bob/refund" not in payments.sent()
    worker.send("succeed")
    j.wait_for_cursor(NAME, last, timeout=TIMEOUT_SECONDS)
