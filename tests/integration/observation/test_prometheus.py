"""Tests of `JournalCollector` with a real registry."""

import asyncio
import importlib
import re
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry
from prometheus_client.openmetrics import exposition, parser

import journal
from journal import AsyncJournal, EffectFailedError, NotPerformed
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.conftest import ROOT
from tests.support.cli import run, run_json
from tests.support.incident import Invoices
from tests.support.journals import leave_uncertain
from tests.support.operators import BY
from tests.support.postgres import connect
from tests.support.volumes import Volume

# These functions are untyped.
in_openmetrics: Any = exposition.generate_latest
families_of: Any = parser.text_string_to_metric_families


def scrape(registry: CollectorRegistry, path: Path) -> dict[str, float]:
    """Return the metrics of one journal, except for sizes."""
    return {
        sample.name.removeprefix("journal_"): sample.value
        for family in registry.collect()
        for sample in family.samples
        if sample.labels == {"path": str(path)} and "bytes" not in sample.name
    }


def reject() -> None:
    raise NotPerformed("closed on Sundays")


def test_metrics_and_json_count_the_same_problems(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        leave_uncertain(j, "charge-1")
        leave_uncertain(j, "mail-1")
        j.recover("mails", intents=lambda _: [], start="end")
        j.admin.pause("mails", **BY)
        (family,) = (each for each in JournalCollector(j).collect() if each.name == "journal_problems")
    (status,) = run_json("status", tmp_path)

    exported = {
        (each.labels["cursor"], each.labels["reason"], each.labels["needs_operator"]): each.value
        for each in family.samples
    }
    assert exported == {("", "uncertain-effect", "true"): 2, ("mails", "paused", "false"): 1}
    listed = [(each["reason"], each["count"], each["remedies"][0]["action"]) for each in status["problems"]]
    assert listed == [*[("uncertain-effect", 1, "resolve_group")] * 2, ("paused", 1, "resume")]


def test_metrics_match_the_journal(tmp_path: Path) -> None:
    registry = CollectorRegistry(auto_describe=True)
    with journal.open(tmp_path / "one", create=True) as j:
        registry.register(JournalCollector(j))
        j.append("orders", {"order": 7}, op_id="order-7")
        j.run_effect("mail-7", lambda: "msg-7")
        with pytest.raises(EffectFailedError):
            j.effect("charge-7", run=reject, reconcile=lambda: None)
        j.step("plan-7", lambda: 7)

        found = scrape(registry, tmp_path / "one")

    assert found == {
        "up": 1,
        "records_total": 6,
        "operations": 1,
        "streams": 1,
        "effects": 2,
        "effects_unfinished": 1,
        "effects_uncertain": 0,
        "steps": 1,
        "outbox_age_seconds": 0,
        "outbox_unchecked": 0,
        "needs_operator": 0,
        "effects_to_check": 0,
        "known_duplicates": 0,
        "missing_effects": 0,
        "held_streams": 0,
        "mirror_problem": 0,
        "timer_late_seconds": 0,
        "timer_streams_pending": 0,
        "timer_streams_failing": 0,
        "timer_streams_held": 0,
        "oldest_effect_age_seconds": 0,
        "effects_hung": 0,
        "effects_failed_in_doubt": 0,
    }


def test_closed_journal_does_not_affect_the_others(tmp_path: Path) -> None:
    registry = CollectorRegistry()
    with journal.open(tmp_path / "one", create=True) as one, journal.open(tmp_path / "other", create=True) as other:
        registry.register(JournalCollector(one, other))
        other.close()

        text = in_openmetrics(registry).decode()

        families = {family.name: family for family in families_of(text)}
        assert scrape(registry, tmp_path / "other") == {"up": 0}
        assert [sample.value for sample in families["journal_up"].samples] == [1, 0]
        assert len(families["journal_records"].samples) == 1


def test_registry_rejects_a_second_collector(tmp_path: Path) -> None:
    registry = CollectorRegistry()
    with journal.open(tmp_path / "one", create=True) as one, journal.open(tmp_path / "other", create=True) as other:
        collector = JournalCollector(one)
        registry.register(collector)

        with pytest.raises(ValueError, match="journal_up"):
            registry.register(JournalCollector(other))
        registry.unregister(collector)
        registry.register(JournalCollector(other))


def test_read_error_is_logged_without_secrets_and_reported_as_down(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_self: object) -> None:
        raise OSError("ann is gone, password=hunter22")

    registry = CollectorRegistry()
    with journal.open(tmp_path / "one", create=True, redact=lambda text: text.replace("ann", "someone")) as j:
        registry.register(JournalCollector(j))
        monkeypatch.setattr(journal.store.StoreAdmin, "stats", fail)
        caplog.clear()

        assert scrape(registry, tmp_path / "one") == {"up": 0}
        error = "OSError: someone is gone, password=***"
        assert caplog.messages == [f"stats_failed journal_id={j.journal_id!r} error={error!r}"]


def test_slow_statistics_are_cached_until_the_journal_closes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal.contrib.prometheus._UNCACHED_SECONDS_MAX", 0)
    monkeypatch.setattr("journal.contrib.prometheus._CPU_SHARE_MAX", 1e-9)
    registry = CollectorRegistry()
    with journal.open(tmp_path / "one", create=True) as j:
        registry.register(JournalCollector(j))
        first = scrape(registry, tmp_path / "one")
        j.append("orders", {"order": 7}, op_id="order-7")

        assert scrape(registry, tmp_path / "one") == first
        j.close()
        assert scrape(registry, tmp_path / "one") == {"up": 0}


def test_async_journal_can_be_scraped_on_its_event_loop(tmp_path: Path) -> None:
    registry = CollectorRegistry()

    async def main() -> float:
        async with journal.open_async(tmp_path / "one", create=True) as a:
            assert isinstance(a, AsyncJournal)
            registry.register(JournalCollector(a))
            return scrape(registry, tmp_path / "one")["up"]

    assert asyncio.run(main()) == 1


@pytest.mark.parametrize("journals", [(), ("orders.journal",)])
def test_invalid_arguments_raise_type_error(journals: Any) -> None:
    with pytest.raises(TypeError, match="expected one or more"):
        JournalCollector(*journals)


def test_duplicate_path_raises_value_error(tmp_path: Path) -> None:
    old = journal.open(tmp_path / "one", create=True)
    old.close()

    with journal.open(tmp_path / "one") as new, pytest.raises(ValueError, match=r"one was passed twice"):
        JournalCollector(old, new)


def test_missing_dependency_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("prometheus", "opentelemetry"):
        monkeypatch.delitem(sys.modules, f"journal.contrib.{module}", raising=False)
    for name in ("prometheus_client.metrics_core", "opentelemetry"):
        monkeypatch.setitem(sys.modules, name, None)

    for module in ("prometheus", "opentelemetry"):
        with pytest.raises(ModuleNotFoundError, match=rf"with its \[{module}\] extra\.$"):
            importlib.import_module(f"journal.contrib.{module}")


def test_metrics_show_the_backlog_and_what_needs_attention(tmp_path: Path) -> None:
    clock, registry = ManualClock(), CollectorRegistry()
    with journal.open(tmp_path, create=True, clock=clock) as j:
        registry.register(JournalCollector(j))
        leave_uncertain(j, "letter")
        j.save_cursor("fulfil", 0)
        j.append("orders", "placed", op_id="7")
        clock.advance(90)

        assert registry.get_sample_value("journal_cursor_lag_seconds", {"path": j.path, "cursor": "fulfil"}) == 90
        assert registry.get_sample_value("journal_effects_to_check", {"path": j.path}) == 1


@pytest.mark.postgres
def test_metrics_show_the_age_of_the_outbox(postgres_url: str) -> None:
    clock = ManualClock()
    with journal.open(postgres_url, create=True, clock=clock) as j:
        registry, path = CollectorRegistry(), {"path": j.path}
        registry.register(JournalCollector(j))
        with connect(postgres_url) as connection:
            j.enqueue(connection, "orders", "placed", op_id="7")
        clock.advance(90)

        assert registry.get_sample_value("journal_outbox_age_seconds", path) == 90
        assert "Waiting entries are appended" in run("status", postgres_url).stdout
        j.drain()
        assert registry.get_sample_value("journal_outbox_age_seconds", path) == 0


@pytest.mark.postgres
def test_database_that_does_not_answer_is_reported_as_down(postgres_url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    registry, is_back, probes = CollectorRegistry(), threading.Event(), []

    def hang(_self: object) -> None:
        probes.append(threading.current_thread())
        is_back.wait(60)

    with journal.open(postgres_url, create=True) as j:
        registry.register(JournalCollector(j))
        with monkeypatch.context() as patch:
            patch.setattr("journal.contrib._probe._PROBE_SECONDS", 0.01)
            patch.setattr(journal.Journal, "head", hang)
            ups = [registry.get_sample_value("journal_up", {"path": j.path}) for _ in range(2)]
            is_back.set()
        ups.append(registry.get_sample_value("journal_up", {"path": j.path}))

    assert ups == [0, 0, 1]
    assert len(probes) <= 1


def test_metrics_show_an_incident(invoices: Invoices) -> None:
    invoices.duplicate("a")
    j, registry = invoices.j, CollectorRegistry()
    j.recover("mails", intents=lambda _: [], start="end")
    invoices.admin.pause("mails", **BY)
    registry.register(JournalCollector(j))

    def value(metric: str, /, **labels: str) -> float | None:
        return registry.get_sample_value(f"journal_{metric}", {"path": j.path, **labels})

    def take_an_hour() -> float | None:
        invoices.clock.advance(3_600)
        return value("oldest_effect_age_seconds")

    assert j.run_effect("slow", take_an_hour) == 3_600
    assert value("pause_age_seconds", name="mails") == 3_600
    assert value("known_duplicates") == 1


def test_reference_and_alert_rules_name_the_metrics_that_exist() -> None:
    with journal.open(":memory:") as j:
        names = {family.name for family in JournalCollector(j).describe()}
    reference = (ROOT / "docs/reference/observability.md").read_text(encoding="utf-8")
    guide = (ROOT / "docs/operate/monitor.md").read_text(encoding="utf-8")
    _, _, metrics = reference.partition("\n## Metrics\n")

    documented = re.findall(r"`(journal_\w+?)(?:_total)?`", metrics)
    rules = re.findall(r"expr: .*?(journal_\w+)", guide)
    assert set(rules) < set(documented) == names


def test_metrics_show_a_missing_mirror_until_it_returns(tmp_path: Path) -> None:
    mirror, registry = Volume(tmp_path / "mirror"), CollectorRegistry()
    with journal.open(tmp_path / "one", mirror=mirror.path, create=True) as j:
        registry.register(JournalCollector(j))
        mirror.unmount()
        during = scrape(registry, tmp_path / "one")
        mirror.mount()
        after = scrape(registry, tmp_path / "one")

    assert (during["up"], during["mirror_problem"], during["needs_operator"]) == (1, 1, 1)
    assert (after["up"], after["mirror_problem"], after["needs_operator"]) == (1, 0, 0)
