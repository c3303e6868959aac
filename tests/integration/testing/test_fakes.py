"""Tests of `FakeProvider`, `ManualClock` and the fixtures."""

from __future__ import annotations

import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import EffectUnresolvedError, NotPerformed
from journal.testing import FakeProvider, ManualClock
from journal.testing.memory import temporary_directory


def test_each_delivery_has_its_own_receipt(fake_provider: FakeProvider) -> None:
    first, second = fake_provider.deliver("a"), fake_provider.deliver("a")
    fake_provider.deliver(("b", 1))

    assert first != second
    assert fake_provider.find("a") == first
    assert fake_provider.find("c") is None
    assert fake_provider.deliveries() == {"a": 2, ("b", 1): 1}


def test_deduplicating_provider_returns_the_first_receipt() -> None:
    provider = FakeProvider(deduplicates=True)

    assert provider.deliver("a") == provider.deliver("a")
    assert (provider.deliveries(), provider.requests()) == ({"a": 1}, {"a": 2})


@pytest.mark.parametrize("is_done", [True, False])
def test_fail_next_fails_one_request(is_done: bool) -> None:
    provider = FakeProvider()
    provider.fail_next(TimeoutError, is_done=is_done)

    with pytest.raises(TimeoutError, match="after" if is_done else "before"):
        provider.deliver("a")
    assert provider.deliveries() == ({"a": 1} if is_done else {})
    provider.deliver("b")

    assert provider.deliveries().get("b") == 1


def test_not_performed_is_undelivered_by_default() -> None:
    provider = FakeProvider()

    for _ in range(2):
        with pytest.raises(NotPerformed, match="before"):
            provider.fail_next(NotPerformed)
            provider.deliver("a")
    provider.fail_next(NotPerformed, is_done=True)
    with pytest.raises(NotPerformed, match="after"):
        provider.deliver("a")

    assert provider.deliveries() == {"a": 1}


@pytest.mark.parametrize("error", [KeyError, ConnectionError("x"), "ConnectionError"])
def test_fail_next_rejects_other_errors(error: Any) -> None:
    with pytest.raises(ValueError, match="ConnectionError, TimeoutError, NotPerformed"):
        FakeProvider().fail_next(error)


@pytest.mark.parametrize("key", [{"a": 1}, 1.5, None, (), "", ("a", True)], ids=repr)
def test_invalid_key_is_rejected(key: Any) -> None:
    provider = FakeProvider()

    for call in (provider.deliver, provider.find):
        with pytest.raises((TypeError, ValueError)):
            call(key)


def test_unusable_database_path_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("not a database" * 100)

    for name in ("missing/db", "text"):
        with pytest.raises(ValueError, match=f"cannot open the database .*{name}"):
            FakeProvider(tmp_path / name)
    with pytest.raises(ValueError, match="cannot open the database"):
        FakeProvider("")


def test_relative_database_path_survives_chdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    provider = FakeProvider(":memory:")
    monkeypatch.chdir("/")
    provider.deliver("a")

    assert provider.deliveries() == {"a": 1}


@pytest.mark.parametrize("seconds", [-1, float("nan"), float("inf"), 1e300, "1"])
def test_invalid_delivery_duration_is_rejected(seconds: Any) -> None:
    with pytest.raises(ValueError, match="between 0 and"):
        FakeProvider(seconds=seconds)


def test_database_persists_until_cleared(tmp_path: Path) -> None:
    FakeProvider(tmp_path / "db").deliver("a")
    provider = FakeProvider(tmp_path / "db")

    assert provider.deliveries() == {"a": 1}
    provider.fail_next()
    provider.clear()

    assert provider.deliver("a")


def test_delivery_sleeps_for_the_given_duration(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []
    monkeypatch.setattr(time, "sleep", slept.append)

    FakeProvider(seconds=0.5).deliver("a")

    assert slept == [0.5]


def test_request_in_transit_is_invisible_until_the_next_request(monkeypatch: pytest.MonkeyPatch) -> None:
    provider = FakeProvider(seconds=1)
    results: list[object] = []

    def look_up(_seconds: float) -> None:
        results.extend([provider.find("a"), provider.deliveries(), provider.requests(), provider.history()])
        monkeypatch.setattr(time, "sleep", lambda _: results.append(provider.find("a")))
        results.append(provider.deliver("a"))

    monkeypatch.setattr(time, "sleep", look_up)
    first = provider.deliver("a")

    assert results == [None, {}, {}, [("a", False)], first, '"a" #2']
    assert provider.deliveries() == {"a": 2}


def test_clear_discards_requests_in_transit(monkeypatch: pytest.MonkeyPatch) -> None:
    provider = FakeProvider(seconds=1)
    monkeypatch.setattr(time, "sleep", lambda _: provider.clear())
    provider.deliver("a")

    assert provider.deliveries() == {}


def test_proof_of_absence_rejects_requests_in_transit(monkeypatch: pytest.MonkeyPatch) -> None:
    provider = FakeProvider(proves_absence=True)

    def look_up(_seconds: float) -> None:
        with pytest.raises(NotPerformed, match="has no delivery"):
            provider.find("a")

    monkeypatch.setattr(time, "sleep", look_up)
    with pytest.raises(NotPerformed, match="was rejected"):
        provider.deliver("a")

    assert (provider.deliveries(), provider.requests()) == ({}, {"a": 1})


@pytest.mark.parametrize("now, error", [(10**18, TypeError), (datetime.fromisoformat("2027-01-31"), ValueError)])
def test_clock_rejects_a_start_that_is_not_an_aware_datetime(now: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match=r"now.*time zone.*UTC"):
        ManualClock(now)


def test_clock_converts_its_start_to_utc() -> None:
    clock = ManualClock(datetime.fromisoformat("2027-01-31T03:00+01:00"))
    assert clock.now.isoformat() == "2027-01-31T02:00:00+00:00"


@pytest.mark.parametrize(
    "seconds", ["1", float("nan"), float("inf"), -1e300, 10**400], ids=lambda value: str(value)[:6]
)
def test_clock_rejects_invalid_durations(seconds: Any) -> None:
    with pytest.raises(ValueError, match="292 years"):
        ManualClock().advance(seconds)


def test_records_use_the_manual_clock() -> None:
    clock = ManualClock()
    with journal.open(":memory:", clock=clock) as j:
        first = j.append("s", 1, op_id="1")
        clock.advance(1.5)
        second = j.append("s", 2, op_id="2")

    assert isinstance(first, journal.Committed)
    assert isinstance(second, journal.Committed)
    assert second.at - first.at == timedelta(seconds=1.5)


def test_fixtures_support_reconciling_an_effect(memory_journal: journal.Journal, fake_provider: FakeProvider) -> None:
    fake_provider.fail_next()

    with pytest.raises(EffectUnresolvedError):
        memory_journal.effect("k", run=lambda: fake_provider.deliver("k"), reconcile=lambda: None)
    outcome = memory_journal.effect("k", run=unreachable, reconcile=lambda: fake_provider.find("k"))

    assert isinstance(outcome, journal.Accepted)
    assert outcome.via == "reconcile"


def unreachable() -> None:
    raise AssertionError("run must not be called")


def test_temporary_directory_is_deleted_with_its_journal() -> None:
    with temporary_directory() as directory, journal.open(directory / "journal", create=True) as j:
        assert Path(j.path).is_dir()

    assert not directory.exists()
