"""Recurring timers."""

import struct
import zoneinfo
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from journal import Journal
from journal.testing import ManualClock
from tests.contract.timers.shop import BY_ANN, DAY, HOUR, MINUTE, START, events, note


def declare(j: Journal, expression: str, timezone: str = "UTC", event: str = "report") -> None:
    j.cron("reports", event, expression, timezone, name="report")


def fired_ticks(j: Journal) -> list[str]:
    j.admin.fire_timers()
    return [event.op_id.removeprefix("report#timer@") for event in j.read()]


def move(clock: ManualClock, to: datetime) -> None:
    clock.now = to


@pytest.mark.parametrize(
    "expression, timezone, start, expected",
    [
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T00:00Z", ["28 01:30", "29 01:00", "30 00:30"]),
        ("30 2 * * *", "Europe/Berlin", "2026-10-24T00:00Z", ["24 00:30", "25 00:30", "26 01:30"]),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25T01:10Z", ["26 01:30", "27 01:30", "28 01:30"]),
        ("30 * * * *", "Europe/Berlin", "2026-10-25T00:00Z", ["25 00:30", "25 01:30", "25 02:30"]),
        ("30 23 * * *", "America/Nuuk", "2026-03-28T00:00Z", ["28 01:30", "29 01:00", "30 00:30"]),
        ("30 * * * *", "Europe/Berlin", "2026-03-29T00:00Z", ["29 00:30", "29 01:30", "29 02:30"]),
        ("*/30 2 * * *", "Europe/Berlin", "2026-03-28T01:10Z", ["28 01:30", "30 00:00", "30 00:30"]),
        ("*/15 3 * * *", "Pacific/Chatham", "2026-04-04T13:41Z", ["04 13:45", "04 14:15", "04 14:30"]),
        ("50 */3 * * *", "Pacific/Chatham", "2026-04-04T11:00Z", ["04 11:05", "04 15:05", "04 18:05"]),
        ("*/20 2 * * *", "Australia/Lord_Howe", "2026-04-04T14:00Z", ["04 15:30", "04 15:50", "04 16:10"]),
    ],
    ids=[
        "skipped hour",
        "repeated hour",
        "declared in the repeated hour",
        "hourly",
        "skipped hour before midnight",
        "hourly over the skipped hour",
        "wildcard in the skipped hour",
        "clocks go back at 3:45",
        "clocks go back just before the tick",
        "clocks go back half an hour",
    ],
)
def test_ticks_follow_daylight_saving(
    j: Journal, clock: ManualClock, expression: str, timezone: str, start: str, expected: list[str]
) -> None:
    move(clock, datetime.fromisoformat(start))
    declare(j, expression, timezone)
    for day_and_time in expected:
        [timer] = j.timers()
        assert f"{timer.at:%d %H:%M}" == day_and_time
        move(clock, timer.at)
        assert j.admin.fire_timers() == 1


def test_missed_ticks_merge_across_a_change_in_the_middle_of_an_hour(j: Journal, clock: ManualClock) -> None:
    move(clock, datetime.fromisoformat("2026-04-04T13:00Z"))
    declare(j, "*/15 3 * * *", "Pacific/Chatham")
    clock.advance(DAY / 2)
    assert fired_ticks(j) == ["2026-04-04T15:00:00+00:00"]


def test_day_of_the_month_or_weekday_is_enough_unless_one_starts_with_a_star(j: Journal) -> None:
    j.cron("reports", "report", "0 0 6 * MON", "UTC", name="either")
    j.cron("reports", "report", "0 0 */2 * TUE", "UTC", name="both")
    j.cron("reports", "report", "0 0 * * MON#1", "UTC", name="first Monday")
    assert {timer.name: timer.at.day for timer in j.timers()} == {"either": 5, "both": 13, "first Monday": 5}


def test_only_the_latest_missed_tick_fires_after_a_restart(j: Journal, clock: ManualClock) -> None:
    declare(j, "30 2 * * *")
    clock.advance(3 * DAY)
    declare(j, "30  2 * * *", event="new report")
    assert fired_ticks(j) == ["2026-01-03"]
    assert events(j) == ["new report"]
    assert j.timers()[0].op_id == "report#timer@2026-01-04"


@pytest.mark.parametrize("by_command", [False, True])
def test_latest_missed_tick_does_not_overtake_an_earlier_timer(
    j: Journal, clock: ManualClock, by_command: bool
) -> None:
    j.cron("shop", "opened", "0 9 * * *", "UTC", name="open")
    j.cron("shop", "closed", "0 17 * * *", "UTC", name="close")
    clock.advance(2 * DAY + 10 * HOUR)
    if not by_command:
        assert j.admin.fire_timers() == 2
    j.execute(note, "shop", key="note")
    assert [event.op_id for event in j.read()] == ["close#timer@2026-01-02", "open#timer@2026-01-03", "note"]


def test_latest_of_a_hundred_million_missed_ticks_is_found(j: Journal, clock: ManualClock) -> None:
    declare(j, "* * * * *")
    move(clock, datetime.fromisoformat("2226-05-06T07:08:09Z"))
    j.admin.release_timers(**BY_ANN)
    assert fired_ticks(j) == ["2226-05-06T07:08:00+00:00"]


def test_command_fires_a_tick_that_was_declared_in_an_empty_journal(j: Journal, clock: ManualClock) -> None:
    declare(j, "30 2 * * *")
    clock.advance(DAY)
    j.execute(note, "reports", key="note")
    assert events(j) == ["report", "noted"]


@pytest.mark.parametrize("old, new", [("30 2 * * *", "30 4 * * *"), ("30 4 * * *", "30 2 * * *")])
def test_changing_the_time_of_day_at_three_runs_once_that_day(
    j: Journal, clock: ManualClock, old: str, new: str
) -> None:
    declare(j, old)
    clock.advance(3 * HOUR)
    j.admin.fire_timers()
    declare(j, new)
    clock.advance(3 * HOUR)
    assert fired_ticks(j) == ["2026-01-01"]
    assert f"{j.timers()[0].at:%M %H %d}" == f"30 0{new[3]} 02"


@pytest.mark.parametrize("hours, expected", [(1, []), (3, ["2026-01-01"])])
def test_other_change_keeps_only_a_run_that_is_due(j: Journal, clock: ManualClock, hours: int, expected: Any) -> None:
    declare(j, "30 2 * * *")
    clock.advance(hours * HOUR)
    declare(j, "0 0 15 * *")
    assert fired_ticks(j) == expected
    assert j.timers()[0].at == START + 14 * DAY


@pytest.fixture
def set_rules(tmp_path: Path) -> Iterator[Callable[[str], None]]:
    """Return a function that installs a time zone database, in which "Mexico" follows a POSIX rule."""

    def install(rule: str) -> None:
        # See RFC 8536: a header without any transitions, one type of local time, and both again before the rule.
        block = b"TZif2" + bytes(15) + struct.pack(">6l", 0, 0, 0, 0, 1, 4) + struct.pack(">lbb", -21_600, 0, 0)
        (tmp_path / "Mexico").write_bytes(2 * (block + b"CST\0") + f"\n{rule}\n".encode())
        zoneinfo.ZoneInfo.clear_cache(only_keys=["Mexico"])

    search_path = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([tmp_path])
    yield install
    zoneinfo.reset_tzpath(search_path)


@pytest.mark.parametrize("expression, hours", [("0 9,17 * * *", [15, 23]), ("0 9 * * *", [15])])
def test_pending_tick_moves_when_its_time_zone_ends_summer_time(
    j: Journal, clock: ManualClock, set_rules: Callable[[str], None], expression: str, hours: list[int]
) -> None:
    move(clock, datetime.fromisoformat("2026-07-01T00:00Z"))
    set_rules("CST6CDT,M4.1.0,M10.5.0")
    declare(j, expression, "Mexico")
    assert j.timers()[0].at.hour == 14

    set_rules("CST6")
    declare(j, expression, "Mexico")
    fired_at = []
    for hour in range(1, 25):
        clock.advance(HOUR)
        fired_at += [hour] * j.admin.fire_timers()
    assert fired_at == hours


def test_due_run_of_an_earlier_expression_survives_a_second_declaration(j: Journal, clock: ManualClock) -> None:
    declare(j, "30 2 * * *")
    clock.advance(3 * HOUR)
    declare(j, "0 20 * * 1-5")
    declare(j, "0 20 * * 1-5")
    assert fired_ticks(j) == ["2026-01-01"]


def test_skipped_tick_stays_skipped_after_a_restart(j: Journal) -> None:
    declare(j, "0 9,17 * * *", "Europe/Berlin")
    j.admin.cancel_timer("reports", j.timers()[0].op_id, **BY_ANN)
    declare(j, "0 9,17 * * *", "Europe/Berlin")
    assert j.timers()[0].at == START + 16 * HOUR


@pytest.mark.parametrize("restarts", [False, True])
def test_ticks_count_from_now_after_the_clock_has_gone_back(j: Journal, clock: ManualClock, restarts: bool) -> None:
    declare(j, "30 2 * * *")
    clock.advance(3 * DAY)
    j.admin.fire_timers()
    clock.advance(-3 * DAY)
    if restarts:
        declare(j, "30 2 * * *", event="new report")
    else:
        j.admin.fire_timers()
    for _ in range(4):
        clock.advance(DAY)
        j.admin.fire_timers()
    assert fired_ticks(j) == ["2026-01-03", "2026-01-01", "2026-01-02", "2026-01-04"]


def test_cron_continues_until_it_is_cancelled(j: Journal, clock: ManualClock) -> None:
    declare(j, "* * * * *")
    j.cancel_timers("reports", "report", op_id="stop")
    clock.advance(5 * MINUTE)
    assert fired_ticks(j) == []


@pytest.mark.parametrize(
    "expression, timezone, error, message",
    [
        ("61 * * * *", "UTC", ValueError, "Bad minute"),
        ("0 0 30 2 *", "UTC", ValueError, "is invalid"),
        ("0 0 */20 * 1L", "UTC", ValueError, "doesn't match any date"),
        ("* 2 * 3 0L", "Europe/Berlin", ValueError, "doesn't match any date and time in 'Europe/Berlin'"),
        ("@daily", "UTC", ValueError, "five fields"),
        ("* * * * * *", "UTC", ValueError, "five fields"),
        (None, "UTC", TypeError, "expression must be a str"),
        ("* * * * *", "Berlin", ValueError, "unknown time zone"),
        ("* * * * *", "localtime", ValueError, "differs from host to host"),
        ("* * * * *", "Europe", ValueError, "unknown time zone"),
        ("* * * * *", "../../etc/passwd", ValueError, "unknown time zone"),
        ("* * * * *", None, TypeError, "timezone must be a str"),
    ],
)
def test_invalid_schedule_stores_nothing(j: Journal, expression: Any, timezone: Any, error: Any, message: str) -> None:
    with pytest.raises(error, match=message):
        declare(j, expression, timezone)
    assert (j.head(), j.timers()) == (0, [])


def test_operator_skips_one_run_by_its_id_and_ends_the_timer_by_its_name(j: Journal, clock: ManualClock) -> None:
    j.cron("order-1", "refused", "30 2 * * *", "UTC", name="report")
    clock.advance(3 * DAY)
    j.admin.fire_timers()
    j.admin.cancel_timer("order-1", j.timers()[0].op_id, **BY_ANN)
    assert [(timer.op_id, timer.state) for timer in j.timers()] == [("report#timer@2026-01-04", "pending")]
    j.admin.cancel_timer("order-1", "report", **BY_ANN)
    assert j.timers() == []
