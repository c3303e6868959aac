"""An event whose own providers are healthy doesn't wait for the failures of another provider.

A backoff lasts for an hour in most of these tests, so an event that waited for one would never be served.
"""

from collections.abc import Callable

import pytest

from journal import Journal, RetryAfter
from tests.support.airline import DOWN, HOUR, QUICK, REFUSING, Airline, passengers
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import wait_until


@pytest.fixture
def log() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def airline(open_journal: Callable[..., Journal], log: RecordingLogger, monkeypatch: pytest.MonkeyPatch) -> Airline:
    # Probes are usually a minute apart at most, which would hide that a healthy event has waited for one.
    monkeypatch.setattr(
        "journal._engine.consumers.concurrent.policy.Policy.pause", lambda policy, count: policy._retry.delay(count)
    )
    monkeypatch.setattr("recovery.scheduling.breaker.PROBE_DELAY_SECONDS_MAX", HOUR)
    return Airline(open_journal(logger=log), log)


def serve_healthy_passengers(airline: Airline) -> None:
    healthy = passengers(8, "healthy")
    for name in healthy:
        airline.book(name, steps=["seats"])
        airline.wait_for(name)
    assert airline.done["seats"] == healthy


@pytest.mark.slow
def test_provider_whose_second_call_fails_does_not_stop_the_others(airline: Airline) -> None:
    airline.options["charges"] = airline.options["customers"] = {"provider": "bank"}
    airline.troubles["charges"] = DOWN
    airline.book(*passengers(20), steps=["customers", "charges"])

    with airline.consumer():
        wait_until(lambda: [each.provider for each in airline.status().open_circuits] == ["bank"])
        serve_healthy_passengers(airline)

    assert 2 <= len(airline.attempts["charges"]) <= 4


@pytest.mark.slow
def test_twenty_dead_providers_do_not_stop_a_healthy_one(airline: Airline) -> None:
    dead = passengers(20, "bank")
    airline.troubles |= dict.fromkeys(dead, REFUSING)
    for bank in dead:
        airline.book(*passengers(2, f"customer of {bank}"), steps=[bank])

    with airline.consumer(concurrency=8):
        wait_until(lambda: len(airline.failed_streams()) == 40)
        serve_healthy_passengers(airline)


@pytest.mark.slow
def test_retry_after_of_one_provider_does_not_pause_another(airline: Airline) -> None:
    airline.troubles["payments"] = raising(RetryAfter(HOUR))
    airline.book(*passengers(10), steps=["payments"])

    with airline.consumer():
        wait_until(lambda: len(airline.failed_streams()) >= 3)  # The last of these was a probe.
        serve_healthy_passengers(airline)


@pytest.mark.slow
@pytest.mark.parametrize("steps", [["charges"], ["customers", "charges"]], ids=["total", "partial"])
def test_outage_logs_one_line_when_the_circuit_opens_and_one_when_it_closes(
    airline: Airline, log: RecordingLogger, steps: list[str]
) -> None:
    def lines() -> list[tuple[str, str, str, str]]:
        found = (line for line in log.lines if line.event.startswith("circuit_"))
        return [(line.level, line.event, line.values["consumer"], line.values["provider"]) for line in found]

    airline.options["charges"] = airline.options["customers"] = {"provider": "bank"}
    airline.troubles["charges"] = DOWN
    airline.book(*passengers(10), steps=steps)

    with airline.consumer(retry=QUICK):
        wait_until(lambda: len(airline.attempts["charges"]) >= 20)
        serve_healthy_passengers(airline)
        assert lines() == [("warning", "circuit_opened", "trips", "bank")]
        del airline.troubles["charges"]
        airline.wait_for(*passengers(10))

    assert lines()[1:] == [("info", "circuit_closed", "trips", "bank")]
