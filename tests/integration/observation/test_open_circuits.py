"""What an operator sees while a consumer holds back a provider, and when that needs them."""

import contextlib
import html
import json
import re
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

import journal
from journal import NotPerformed, RetryAfter
from journal.admin import OpenCircuit
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.airline import BY, DOWN, REFUSING, Airline, passengers
from tests.support.cli import run
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import wait_until

MINUTE = timedelta(minutes=1)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def location(new_journal_location: Any) -> Any:
    return new_journal_location()


@pytest.fixture
def airline(location: Any, clock: ManualClock, monkeypatch: pytest.MonkeyPatch) -> Iterator[Airline]:
    # A probe would turn a waiting event into a failed one while the test looks at it.
    monkeypatch.setattr("recovery.scheduling.breaker.Breaker.probe_at", lambda *_, **__: float("inf"))
    log = RecordingLogger()
    with journal.open(location, create=True, clock=clock, logger=log) as j:
        yield Airline(j, log)


@contextlib.contextmanager
def at_the_limit(airline: Airline) -> Iterator[None]:
    with airline.consumer():
        reach_the_limit(airline)
        yield


def reach_the_limit(airline: Airline) -> None:
    airline.fail_without_a_streak(*passengers(4), step="payments", trouble=DOWN)
    airline.book("ann", "bob", "cyd", steps=["payments"])
    airline.wait_for_circuit(OpenCircuit("payments", waiting_groups=3, is_at_limit=True))


def open_the_circuit(airline: Airline, trouble: Any) -> None:
    """Let two payments fail in a row, and Ann's wait."""
    airline.troubles["payments"] = trouble
    for name in passengers(2):
        airline.book(name, steps=["payments"])
        airline.wait_for_failure(name)
    airline.book("ann", steps=["payments"])
    airline.wait_for_circuit(OpenCircuit("payments", waiting_groups=1, is_at_limit=False))


def leave_only_ann_waiting(airline: Airline) -> None:
    """Let the failed payments give up. The provider has asked to wait, so that doesn't let Ann's payment begin."""
    open_the_circuit(airline, raising(RetryAfter(3600)))
    airline.withdrawn_elsewhere.update(passengers(2))
    for name in passengers(2):
        airline.j.admin.retry_consumer("trips", position=airline.positions[name], **BY)
    wait_until(lambda: airline.status().deferred_events == 1)


def test_status_names_the_provider_and_does_not_claim_that_every_stream_waits(airline: Airline, location: Any) -> None:
    with at_the_limit(airline):
        assert "the consumer will catch up by itself" in str(airline.status().advice)
    airline.j.close()  # This process can have a journal open only once.

    output = " ".join(run("status", location).stdout.split())

    assert "Consumer 'trips': 7 streams wait for provider 'payments', which is at its in-doubt limit" in output
    assert "even for healthy streams" not in output
    (cursor,) = json.loads(run("status", location, "--json").stdout)["cursors"]
    assert cursor["open_circuits"] == [{"provider": "payments", "waiting_groups": 3, "is_at_limit": True}]


def test_pages_and_metrics_name_the_provider(airline: Airline) -> None:
    with at_the_limit(airline), mounted(airline.j) as client:
        pages = [client.get(path).text for path in ("", "consumers", "consumer?name=trips")]
        stream = client.get("stream?name=ann").text
        metrics = {family.name: family.samples for family in JournalCollector(airline.j).collect()}

    for page in pages:
        assert "7 streams wait for provider 'payments', which is at its in-doubt limit" in html.unescape(page)
        assert "every stream</" not in page
    assert "may be waiting for a provider" in stream
    (waiting,) = metrics["journal_provider_waiting_groups"]
    assert (waiting.labels["cursor"], waiting.labels["provider"], waiting.value) == ("trips", "payments", 7)
    assert [sample.value for sample in metrics["journal_consumer_at_limit"]] == [1]


def test_limit_needs_an_operator_after_five_minutes(airline: Airline, clock: ManualClock) -> None:
    with at_the_limit(airline):
        clock.advance(4 * MINUTE)
        assert not airline.j.admin.status().needs_operator
        clock.advance(MINUTE)
        assert airline.j.admin.status().needs_operator


def test_oldest_event_that_waits_needs_an_operator_after_five_minutes(airline: Airline, clock: ManualClock) -> None:
    with airline.consumer():
        leave_only_ann_waiting(airline)
        clock.advance(4 * MINUTE)
        assert (airline.status().reason, airline.status().is_stuck) == ("circuit-open", False)
        clock.advance(MINUTE)
        assert (airline.status().reason, airline.status().is_stuck) == ("circuit-open", True)

        with mounted(airline.j) as client:
            headline = "'trips': 1 stream waits for provider 'payments', which keeps failing"
            assert headline in html.unescape(client.get("").text)


def test_paused_consumer_is_not_stuck_because_its_events_wait(airline: Airline, clock: ManualClock) -> None:
    with airline.consumer():
        leave_only_ann_waiting(airline)
        airline.j.admin.pause("trips", **BY)

        clock.advance(30 * MINUTE)

        assert not airline.j.admin.status().needs_operator


def test_quota_does_not_page(airline: Airline, clock: ManualClock) -> None:
    with airline.consumer():
        open_the_circuit(airline, raising(RetryAfter(3600)))

        clock.advance(55 * MINUTE)

        assert not airline.j.admin.status().needs_operator


def test_dead_worker_needs_an_operator_if_events_wait_behind_long_backoffs(
    airline: Airline, clock: ManualClock
) -> None:
    with airline.consumer():
        open_the_circuit(airline, REFUSING)

    clock.advance(4 * MINUTE)
    assert not airline.status().is_stuck
    clock.advance(2 * MINUTE)
    assert (airline.status().reason, airline.status().is_stuck) == ("unattended", True)
    assert "carry on" not in str(airline.status().advice)


@pytest.mark.parametrize("reaches_limit", [False, True], ids=["open circuit", "at the limit"])
def test_brief_outage_beside_an_old_dead_tenant_does_not_page(
    airline: Airline, clock: ManualClock, reaches_limit: bool
) -> None:
    airline.troubles["gone"] = raising(NotPerformed("no such host"))
    with airline.consumer():
        airline.book("gone", steps=["webhooks"])
        airline.wait_for_failure("gone")
        airline.book("regular", steps=["seats"])
        airline.wait_for("regular")
        clock.advance(30 * MINUTE)

        if reaches_limit:
            reach_the_limit(airline)
        else:
            open_the_circuit(airline, REFUSING)

        assert not airline.j.admin.status().needs_operator


@pytest.mark.parametrize("clock", [time.time_ns], ids=["real clock"])
def test_failed_events_name_their_providers_although_no_other_event_waits(airline: Airline, location: Any) -> None:
    airline.troubles |= {"payments": DOWN, "bob": REFUSING}
    airline.options["texts"] = {"provider": None}
    with airline.consumer(), mounted(airline.j) as client:
        airline.book("ann", steps=["seats", "payments"])
        airline.book("bob", steps=["texts"])
        wait_until(lambda: airline.status().blocked_groups == 2)

        assert [event.provider for event in airline.status().waiting] == ["payments", None]
        assert airline.status().open_circuits == ()
        assert "· provider payments" in re.sub("<[^>]+>", "", client.get("consumer?name=trips").text)
    airline.j.close()  # This process can have a journal open only once.

    output = run("status", location).stdout

    assert "Provider: 'payments'" in output
    assert re.search(r"Provider: 'payments'\n  Event: .* in stream 'ann' .*\n.*\n  Error: +TimeoutError", output)


def test_error_in_intents_is_not_blamed_on_the_provider_of_an_earlier_try(airline: Airline) -> None:
    airline.troubles["payments"] = DOWN
    with airline.consumer():
        airline.book("ann", steps=["payments"])
        wait_until(lambda: airline.status().waiting)

        airline.options["payments"] = {"misspelled": True}
        airline.j.admin.retry_consumer("trips", position=airline.positions["ann"], **BY)
        wait_until(lambda: airline.status().reason == "error")

        assert [event.provider for event in airline.status().waiting] == [None]
