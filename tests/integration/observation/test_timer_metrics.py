"""Prometheus and OpenTelemetry get the lateness of timers, and the number of streams in each state."""

from collections.abc import Callable, Iterator

import pytest
from prometheus_client import CollectorRegistry

import journal
from journal import Journal
from journal.contrib.opentelemetry import observe_timers
from journal.contrib.prometheus import JournalCollector
from tests.integration.observation.telemetry import Telemetry
from tests.support.postgres import connect
from tests.support.timer_incidents import failing_timers, open_in_the_past, set_expiry

STREAMS = {"pending": 1, "failing": 3, "held": 2}


@pytest.fixture
def j(new_journal_location: Callable[[], str]) -> Iterator[Journal]:
    location = new_journal_location()
    with failing_timers(location, ["a", "b", "c"]) as j:
        set_expiry(j, "d", days=-8)
        set_expiry(j, "e", days=-8)
    with open_in_the_past(location, hours=2) as j:
        set_expiry(j, "f")
    with open_in_the_past(location, hours=1) as j:
        yield j


def test_prometheus_gets_the_timers(j: Journal) -> None:
    registry = CollectorRegistry()
    registry.register(JournalCollector(j))

    def read(name: str) -> float | None:
        return registry.get_sample_value(f"journal_timer_{name}", {"path": j.path})

    assert {state: read(f"streams_{state}") for state in STREAMS} == STREAMS
    assert read("late_seconds") == pytest.approx(3_600, rel=0.1)


def test_opentelemetry_gets_the_timers_of_the_journals_that_are_open(j: Journal) -> None:
    telemetry = Telemetry()
    with open_in_the_past(":memory:") as closed:
        observe_timers(closed, j, meter_provider=telemetry.meters)

    streams = telemetry.points("journal.timer.streams")
    (lateness,) = telemetry.points("journal.timer.lateness")

    assert {point.attributes["journal.timer.state"]: point.value for point in streams} == STREAMS
    assert lateness.value == pytest.approx(3_600, rel=0.1)


@pytest.mark.postgres
def test_opentelemetry_exports_other_metrics_while_the_database_does_not_answer(postgres_url, monkeypatch) -> None:
    monkeypatch.setattr("journal.contrib._probe._PROBE_SECONDS", 0.01)
    telemetry = Telemetry()
    telemetry.meters.get_meter("shop").create_counter("orders").add(1)
    with journal.open(postgres_url, create=True) as remote, open_in_the_past(":memory:") as local:
        observe_timers(remote, local, meter_provider=telemetry.meters)
        with connect(postgres_url) as blocker, blocker.transaction():
            tables = blocker.execute("SELECT tablename FROM pg_tables WHERE schemaname = current_schema()").fetchall()
            blocker.execute(f"LOCK TABLE {', '.join(name for (name,) in tables)}")

            assert [point.value for point in telemetry.points("orders")] == [1]
            (lateness,) = telemetry.points("journal.timer.lateness")

    assert lateness.attributes["journal.id"] == local.journal_id
