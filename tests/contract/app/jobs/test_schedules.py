"""Schedules."""

import threading
from datetime import UTC, date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from journal import App, Cancelled, Retry
from tests.support.apps import DAY
from tests.support.service import BY, Site, add_handler
from tests.support.stubs import Boom, Stub
from tests.support.threads import wait_until

HOUR = 3600


def schedule(site: Site, when: Any, **options: Any) -> Any:
    """Declare a schedule that adds each tick to `done`, and start it."""
    handler: Any = site.app.schedule(when, **{"name": "report", **options})(lambda at: site.done.append(at))
    site.recover()
    return handler


def hours(site: Site) -> list[int]:
    return [at.hour for at in site.done]


def set_time(site: Site, *fields: Any) -> None:
    moment = datetime(*fields, tzinfo=UTC)  # type: ignore[misc]  # the fields end before tzinfo
    site.clock.now = int(moment.timestamp()) * 10**9


def test_tick_is_a_job_whose_id_is_its_time(site: Site, app: App) -> None:
    report = schedule(site, "0 2 * * *", timezone="Europe/Berlin")
    site.run(until=timedelta(days=2))

    assert [job.id for job in app.jobs()] == ["2026-01-01T01:00:00Z", "2026-01-02T01:00:00Z"]
    assert [at.isoformat() for at in site.done] == ["2026-01-01T02:00:00+01:00", "2026-01-02T02:00:00+01:00"]
    assert (report.stream, site.clock()) == ("schedule/report", (1_767_225_600 + 2 * DAY) * 10**9)


def test_interval_is_aligned_to_the_epoch(site: Site) -> None:
    site.clock.advance(100)
    schedule(site, timedelta(minutes=15))
    site.run(until=datetime(2026, 1, 1, 0, 45, tzinfo=UTC))
    assert [at.minute for at in site.done] == [15, 30, 45]


def test_fast_forward_without_an_end_ignores_ticks(site: Site) -> None:
    schedule(site, 60)
    site.run()
    assert site.done == []


@pytest.mark.parametrize(
    "when,day,expected",
    [
        ("30 2 * * *", (2026, 3, 29), ["03:00+0200"]),
        ("30 2 * * *", (2026, 10, 25), ["02:30+0200"]),
        ("30 * * * *", (2026, 3, 29), ["01:30+0100", "03:30+0200", "04:30+0200"]),
        ("30 * * * *", (2026, 10, 25), ["02:30+0200", "02:30+0100", "03:30+0100"]),
    ],
)
def test_change_of_the_clocks(site: Site, when: str, day: Any, expected: list[str]) -> None:
    set_time(site, *day)
    schedule(site, when, timezone="Europe/Berlin")
    site.run(until=3 * HOUR)
    assert [f"{at:%H:%M%z}" for at in site.done] == expected


def test_start_in_a_repeated_hour_does_not_run_its_first_pass(site: Site) -> None:
    set_time(site, 2026, 10, 25, 1, 10)
    schedule(site, "30 2 * * *", timezone="Europe/Berlin")
    site.run(until=2 * HOUR)
    assert site.done == []


@pytest.mark.slow
@pytest.mark.lmdb
@pytest.mark.parametrize(
    "zone,time",
    [
        ("Europe/Berlin", "30 2"),
        ("America/New_York", "30 1"),
        ("America/Santiago", "0 0"),
        ("Asia/Kathmandu", "0 0"),
        ("Australia/Lord_Howe", "45 1"),
        ("Australia/Lord_Howe", "15 2"),
        ("UTC", "0 0"),
    ],
)
def test_year_of_daily_ticks_has_each_day_once(site: Site, zone: str, time: str) -> None:
    site.clock.now = int(datetime(2026, 12, 31, 23, tzinfo=ZoneInfo(zone)).timestamp()) * 10**9
    schedule(site, f"{time} * * *", timezone=zone)
    site.run(until=timedelta(days=365))
    assert [at.date() for at in site.done] == [date(2027, 1, 1) + timedelta(days) for days in range(365)]


@pytest.mark.parametrize("when", [HOUR, "0 * * * *"])
@pytest.mark.parametrize("missed,expected", [("latest", [3]), ("all", [1, 2, 3])])
def test_ticks_that_no_worker_saw(site: Site, when: Any, missed: str, expected: list[int]) -> None:
    schedule(site, when, missed=missed)
    site.clock.advance(3.5 * HOUR)
    site.deploy()
    schedule(site, when, missed=missed)

    assert hours(site) == expected
    assert [line.values["count"] for line in site.logger.named("ticks_skipped")] == [2] * (missed == "latest")


@pytest.mark.parametrize("when,last", [("* * * * *", "2026-01-21T00:00"), ("* * 1-7 1 *", "2026-01-07T23:59")])
def test_latest_tick_is_found_after_a_long_outage(site: Site, when: str, last: str) -> None:
    schedule(site, when)
    site.recover(after=20 * DAY)
    assert [f"{at:%Y-%m-%dT%H:%M}" for at in site.done] == [last]


def test_clock_that_moves_back_repeats_no_tick(site: Site) -> None:
    schedule(site, HOUR)
    site.run(until=2 * HOUR)
    site.clock.advance(-2 * HOUR)
    site.run(until=3 * HOUR)
    assert hours(site) == [1, 2, 3]


@pytest.mark.parametrize("when", [HOUR, "0 * * * *"])
def test_changed_schedule_starts_after_its_first_use(site: Site, when: Any) -> None:
    schedule(site, "0 23 * * *")
    site.clock.advance(2.5 * HOUR)
    site.deploy()
    schedule(site, when, missed="all")
    site.run(until=HOUR)
    assert hours(site) == [3]


@pytest.mark.parametrize("missed,expected", [("latest", [2]), ("all", [1, 2])])
def test_ticks_pile_up_during_a_pause(site: Site, app: App, missed: str, expected: list[int]) -> None:
    schedule(site, HOUR, missed=missed)
    site.admin.pause("handler", "report", **BY)
    site.run(until=2 * HOUR)
    assert list(app.jobs()) == []
    site.admin.resume("handler", "report", **BY)
    site.recover()
    assert hours(site) == expected


@pytest.mark.parametrize("missed,expected", [("latest", [1, 3]), ("all", [1, 2, 3])])
def test_schedule_without_overlap_waits_for_its_unfinished_job(
    site: Site, app: App, missed: Any, expected: Any
) -> None:
    @app.schedule(HOUR, overlap=False, missed=missed)
    def report(at: datetime) -> None:
        if at.hour == 1:
            app.sleep("slow", 2.5 * HOUR)
        site.done.append(at)

    site.run(until=3.75 * HOUR)
    assert hours(site) == expected


def test_parked_job_does_not_stop_its_schedule(site: Site, app: App) -> None:
    body = Stub(Boom(), None)
    app.schedule(HOUR, name="report", overlap=False, retry=Retry(attempts=1))(lambda at: body())
    site.run(until=2 * HOUR)
    assert [job.status for job in app.jobs()] == ["parked", "completed"]


@pytest.mark.parametrize("retried_at", [3.1, 4.1])
def test_retried_jobs_of_a_schedule_without_overlap_take_turns(site: Site, app: App, retried_at: float) -> None:
    is_down = True

    @app.step(retry=Retry(attempts=1))
    def begin(hour: int) -> None:
        if is_down:
            raise ConnectionError
        site.done.append(("start", hour))

    @app.step
    def end(hour: int) -> None:
        site.done.append(("end", hour))

    @app.schedule("@hourly", overlap=False)
    def sync(at: datetime) -> None:
        begin(at.hour)
        app.sleep("work", 600)
        end(at.hour)

    site.run(until=3.1 * HOUR)
    is_down = False
    site.run(until=(retried_at - 3.1) * HOUR)
    for job in list(app.jobs(status="parked")):
        sync.job(job.id).retry()
    site.run(until=datetime(2026, 1, 1, 4, 59, tzinfo=UTC))

    order = {3.1: [1, 2, 3, 4], 4.1: [4, 1, 2, 3]}[retried_at]
    assert site.done == [(event, hour) for hour in order for event in ("start", "end")]


def test_job_that_is_started_by_hand_waits_for_a_cleanup(site: Site, app: App) -> None:
    @app.schedule(HOUR, overlap=False, cleanup=[], limit=app.limit("reports", concurrency=5))
    def report(at: datetime) -> None:
        try:
            app.sleep("work", 600)
        except Cancelled:
            app.sleep("clean up", 1200)
            raise

    site.run(until=HOUR)
    site.admin.run_schedule("report", **BY)
    report.job("2026-01-01T01:00:00Z").cancel()
    site.run(until=900)
    assert [job.status for job in app.jobs()] == ["waiting", "pending"]
    assert list(app.check()) == []
    site.run(until=900)
    assert [job.status for job in app.jobs()] == ["cancelled", "completed"]


def test_tick_waits_for_the_running_effect_of_a_cancelled_job(site: Site, app: App) -> None:
    answered = threading.Event()

    @app.effect
    def send(hour: int) -> None:
        site.done.append(("start", hour))
        answered.wait()
        site.done.append(("end", hour))

    @app.schedule(HOUR, overlap=False)
    def report(at: datetime) -> None:
        send(at.hour)

    site.recover()
    site.clock.advance(HOUR)
    with app.worker():
        try:
            wait_until(lambda: site.done)
            report.job("2026-01-01T01:00:00Z").cancel()
            job = report.submit(datetime(2026, 1, 1, 9, tzinfo=UTC), id="by hand")
            wait_until(lambda: site.admin.job("report", job.id).awaited_jobs)
        finally:
            answered.set()
        wait_until(lambda: len(site.done) == 4)
    assert site.done == [("start", 1), ("end", 1), ("start", 9), ("end", 9)]


def test_tick_that_waits_for_a_job_of_its_own_schedule_is_parked(site: Site, app: App) -> None:
    @app.schedule(HOUR, overlap=False)
    def report(at: datetime) -> None:
        if at.year == 2026:
            report.submit(datetime(2025, 1, 1, tzinfo=UTC), id="last year").result()

    site.run(until=HOUR)
    assert [job.status for job in app.jobs()] == ["parked", "completed"]


def test_worker_for_other_handlers_leaves_the_ticks_missed(site: Site, app: App) -> None:
    schedule(site, HOUR)

    @app.handler
    def work(hour: int) -> None:
        pass

    with app.worker(handlers=[work]):
        for hour in range(3):
            site.clock.advance(HOUR)
            work.submit(hour, id=str(hour)).result(timeout=30)
    site.recover()
    assert hours(site) == [3]


@pytest.mark.parametrize("is_new", [False, True])
def test_schedule_resumes_after_a_clock_that_was_ahead_is_corrected(site: Site, is_new: bool) -> None:
    if not is_new:
        schedule(site, "@hourly")
    site.clock.advance(365 * DAY)
    site.deploy()
    schedule(site, "@hourly")
    site.clock.advance(-365 * DAY)
    site.done.clear()
    site.run(until=3 * HOUR)
    assert (hours(site), site.admin.status().needs_operator) == ([1, 2, 3], False)


def test_job_that_sleeps_in_the_future_and_holds_up_its_schedule_is_reported(site: Site, app: App) -> None:
    @app.schedule("@hourly", overlap=False)
    def report(at: datetime) -> None:
        app.sleep("work", 60)
        site.done.append(at)

    site.recover()
    site.recover(after=30 * DAY)
    assert not site.admin.status().needs_operator
    site.clock.advance(-30 * DAY)
    site.run(until=1.5 * HOUR)
    status = site.admin.status()
    assert status.needs_operator

    blocking_id = status.schedules[0].blocked_by
    assert blocking_id is not None
    report.job(blocking_id).cancel()
    site.run(until=HOUR)
    assert (hours(site), site.admin.status().needs_operator) == ([1, 2], False)


def test_running_worker_follows_a_corrected_clock(site: Site, app: App) -> None:
    schedule(site, HOUR)
    with app.worker():
        site.clock.advance(5 * HOUR)
        wait_until(lambda: site.done)
        site.clock.advance(-4 * HOUR)
        wait_until(lambda: len(site.done) == 2)
    site.run(until=5 * HOUR)
    assert hours(site) == [5, 1, 2, 3, 4, 6]


@pytest.mark.parametrize("missed", ["latest", "all"])
def test_clock_that_is_set_back_repeats_no_forgotten_tick(site: Site, missed: str) -> None:
    site.deploy(retention=60, forget_after=120)
    schedule(site, HOUR, missed=missed)
    site.run(until=3.5 * HOUR)
    site.clock.advance(-3 * HOUR)
    site.run(until=HOUR)
    assert site.admin.status().needs_operator
    site.clock.advance(3 * HOUR)
    site.recover()
    assert (hours(site), site.admin.status().needs_operator) == ([1, 2, 3, 4], False)


def test_operator_resumes_a_schedule_whose_ticks_ran_early(site: Site) -> None:
    schedule(site, "@daily", missed="all")
    site.recover(after=2 * DAY)
    site.clock.advance(-2 * DAY)
    site.deploy()
    schedule(site, "0 1,2 * * *")
    assert site.admin.status().schedules[0].is_ahead

    assert site.admin.resume("handler", "report", **BY)
    site.run(until=2 * HOUR)
    assert (hours(site), site.admin.status().needs_operator) == ([0, 0, 1, 2], False)
    assert not site.admin.resume("handler", "report", **BY)


@pytest.mark.parametrize("days_of_workers,expected", [(17, [4, 25]), (0.5, [4, 18, 25])])
def test_schedule_starts_afresh_if_workers_ran_for_a_day_without_it(
    site: Site, days_of_workers: float, expected: list[int]
) -> None:
    schedule(site, "@weekly")
    site.run(until=5 * DAY)
    add_handler(site.deploy(), "other", lambda operation: None)
    site.run(until=days_of_workers * DAY)
    site.clock.advance((17 - days_of_workers) * DAY)
    site.deploy()
    schedule(site, "@weekly")
    site.run(until=3 * DAY)
    assert [at.day for at in site.done] == expected


def test_schedule_that_returns_with_another_expression_follows_that(site: Site) -> None:
    schedule(site, "0 23 * * *")
    add_handler(site.deploy(), "other", lambda operation: None)
    site.run(until=2.5 * DAY)
    site.deploy()
    schedule(site, "0 2 * * *", missed="all")
    site.run(until=DAY)
    assert [(at.day, at.hour) for at in site.done] == [(4, 2)]


def test_same_times_in_another_zone_skip_no_tick(site: Site) -> None:
    schedule(site, "0 8 * * *", timezone="Asia/Tokyo")
    site.run(until=DAY)
    site.deploy()
    schedule(site, "0 23 * * *")
    site.run(until=2 * DAY)
    assert [at.astimezone(UTC).day for at in site.done] == [1, 2, 3]


@pytest.mark.parametrize("when,first", [("@monthly", date(2026, 2, 1)), ("@yearly", date(2027, 1, 1))])
def test_named_expression(site: Site, when: str, first: date) -> None:
    schedule(site, when)
    site.run(until=datetime(first.year, first.month, 2, tzinfo=UTC))
    assert [at.date() for at in site.done] == [first]


def test_tick_that_was_run_by_hand_is_skipped(site: Site) -> None:
    report = schedule(site, HOUR, overlap=False)
    report.submit(datetime(2026, 1, 1, 9, tzinfo=UTC), id="2026-01-01T02:00:00Z")
    site.run(until=3 * HOUR)
    assert hours(site) == [9, 1, 3]


def test_schedule_continues_after_its_stream_is_reset(site: Site, app: App) -> None:
    schedule(site, HOUR)
    site.run(until=HOUR)
    app.journal.reset("schedule/report")
    site.run(until=HOUR)
    assert hours(site) == [1, 2]


def test_workers_create_one_job_per_tick(site: Site, app: App) -> None:
    schedule(site, HOUR, missed="all")
    with app.worker(), app.worker(), app.worker(handlers=[]):
        for hour in range(1, 4):
            site.clock.advance(HOUR)
            wait_until(lambda: hour in hours(site))
    assert hours(site) == [1, 2, 3]


@pytest.mark.parametrize(
    "when,options,error,text",
    [
        ("0 2 * *", {}, ValueError, "five fields"),
        ("61 2 * * *", {}, ValueError, "invalid cron"),
        ("0 0 30 2 *", {}, ValueError, "0 0 30 2"),
        (0.5, {}, ValueError, "whole number"),
        (0, {}, ValueError, "when"),
        (print, {}, TypeError, "cron expression or a duration"),
        (60, {"timezone": "Mars/Olympus"}, ValueError, "Mars/Olympus"),
        (60, {"timezone": UTC}, TypeError, "Europe/Berlin"),
        (60, {"missed": "none"}, ValueError, "'latest' or 'all'"),
        (60, {"overlap": "no"}, TypeError, "overlap"),
    ],
)
def test_bad_schedule_raises_at_decoration(when: Any, options: Any, error: type[Exception], text: str) -> None:
    with pytest.raises(error, match=text):
        App(":memory:").schedule(when, **options)


@pytest.mark.parametrize("timezone", ["UTC", "Europe/London"])
@pytest.mark.parametrize("missed", ["latest", "all"])
def test_changed_schedule_keeps_a_missed_tick_of_both_expressions(site: Site, missed: str, timezone: str) -> None:
    schedule(site, "0 2,3 * * *", timezone=timezone)
    site.clock.advance(3.5 * HOUR)
    site.deploy()
    schedule(site, "0 1,3,14 * * *", missed=missed)
    assert hours(site) == [3]


def test_retired_schedule_starts_anew_if_it_is_declared_again(site: Site) -> None:
    schedule(site, HOUR, missed="all")
    site.run(until=HOUR)
    site.deploy()
    site.admin.retire("report", **BY)
    site.clock.advance(2.5 * HOUR)
    site.deploy()
    schedule(site, HOUR, missed="all")
    site.run(until=HOUR)
    assert hours(site) == [1, 4]


def test_rolling_deployment_follows_one_definition_at_a_time(cluster: Site) -> None:
    schedule(cluster, "0 2 * * *")
    with cluster.app.worker(handlers=[]):
        wait_until(lambda: cluster.admin.status().workers)
        cluster.start()
        schedule(cluster, "0 3 * * *")
        for _ in range(4):
            cluster.recover(after=HOUR)
    cluster.run(until=DAY)
    assert [(at.day, at.hour) for at in cluster.done] == [(1, 2), (2, 3)]


def test_worker_applies_its_definition_again_after_a_rollback(cluster: Site) -> None:
    old = cluster.app
    schedule(cluster, "0 2 * * *")
    cluster.start()
    schedule(cluster, "0 3 * * *")
    with old.worker():
        wait_until(lambda: cluster.admin.status().schedules[0].when == "0 2 * * *")
        cluster.clock.advance(4 * HOUR)
        wait_until(lambda: cluster.done)
    assert hours(cluster) == [2]


def test_releases_that_call_recover_in_turns_follow_the_newer_definition(cluster: Site) -> None:
    schedule(cluster, "0 2,14 * * *")
    cluster.clock.advance(HOUR)
    cluster.start()
    schedule(cluster, "0 3,15 * * *")
    for _ in range(4):
        cluster.clock.advance(HOUR)
        for app in cluster.apps:
            app.recover()
    assert hours(cluster) == [3]


def test_process_without_a_worker_does_not_change_a_schedule(site: Site) -> None:
    schedule(site, "0 2,14 * * *")
    site.clock.advance(HOUR)
    site.deploy().schedule("0 3,15 * * *", name="report")(lambda at: None)
    assert list(site.app.jobs()) == []
    site.clock.advance(1.5 * HOUR)
    site.deploy()
    schedule(site, "0 2,14 * * *")
    assert hours(site) == [2]


@pytest.mark.parametrize("has_worker", [False, True])
@pytest.mark.parametrize("changed_at", [1.5, 2.5, 3.5])
@pytest.mark.parametrize(
    "old,new,timezone", [(2, 3, "UTC"), (3, 2, "UTC"), (3, 3, "Europe/Berlin"), (2, 2, "Atlantic/Azores")]
)
def test_daily_schedule_that_is_moved_runs_once_on_each_day(
    site: Site, old: int, new: int, timezone: str, changed_at: float, has_worker: bool
) -> None:
    schedule(site, f"0 {old} * * *")
    site.clock.advance(changed_at * HOUR)
    if has_worker:
        site.recover()
    site.deploy()
    schedule(site, f"0 {new} * * *", timezone=timezone)
    site.run(until=datetime(2026, 1, 2, 12, tzinfo=UTC))
    assert [at.day for at in site.done] == [1, 2]


@pytest.mark.parametrize(
    "old,new,expected",
    [
        (("0 17 * * *", "UTC"), ("0 3 * * *", "Asia/Tokyo"), ["01 17", "02 17", "03 18"]),
        (("0 3 * * *", "Asia/Tokyo"), ("0 17 * * *", "UTC"), ["01 18", "02 18", "03 17"]),
        (("0 2 * * *", "UTC"), ("0 2 * * *", "America/New_York"), ["01 02", "02 02", "03 07", "04 07"]),
        (("0 17 * * SUN", "UTC"), ("0 3 * * SUN", "Asia/Tokyo"), ["03 18"]),
    ],
)
def test_schedule_that_moves_to_a_zone_with_another_date_continues_with_the_nearest_tick(
    site: Site, old: tuple[str, str], new: tuple[str, str], expected: list[str]
) -> None:
    for when, timezone in (old, new):
        site.deploy()
        schedule(site, when, timezone=timezone)
        site.run(until=44 * HOUR)
    assert [f"{at.astimezone(UTC):%d %H}" for at in site.done] == expected


def test_tick_is_added_between_two_jobs_of_a_backlog(site: Site, app: App) -> None:
    @app.handler
    def work(order: int) -> None:
        site.done.append(order)
        site.clock.advance(60 if order == 1 else 0)

    @app.schedule(60)
    def report(at: datetime) -> None:
        site.done.append("report")

    work.submit_all([("1", 1), ("2", 2)])
    site.recover()

    assert site.done == [1, "report", 2]
