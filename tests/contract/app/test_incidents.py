"""Handling an incident with `Admin`: finding the cause, stopping the damage, and fixing many jobs at once."""

import contextlib
import subprocess
import sys
import threading
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

import pytest

import journal
from journal import Accepted, App, NotPerformed, Retry, RetryAfter
from journal.admin import Admin, Applied, LimitStatus
from journal.errors import EffectConflictError, EffectInFlightError, JournalFullError
from journal.testing import ManualClock
from tests.support.apps import Crash, Service
from tests.support.incident import Collector, handler_of
from tests.support.keys import key_in_job
from tests.support.mailer import BY
from tests.support.threads import wait_until

LOST = NotPerformed("not in the provider's log")


# What is wrong?


def test_errors_that_differ_only_in_ids_form_one_group(collector: Collector) -> None:
    collector.park("7", "in_8", "nine")
    collector.park("lost", "gone", failure=TimeoutError)
    collector.failure = ConnectionError
    collector.submit("again")
    collector.app.recover()

    groups = collector.admin.failures()

    assert [(each.count, each.status, each.reason, each.effect, each.example) for each in groups] == [
        (3, "parked", "retries-exhausted", "charge", "7"),
        (1, "waiting", "retry", "charge", "again"),
    ]
    status = collector.admin.status()
    assert (status.parked, status.to_retry, status.uncertain) == (5, 3, 2)
    assert groups[0].error == "ConnectionError: the provider is down (invoice 7)"
    assert [job.id for job in collector.admin.jobs(group=groups[0].id).jobs] == ["nine", "in_8", "7"]


def test_interrupted_direct_call_is_reported_while_no_worker_can_look_it_up(tmp_path: Path) -> None:
    with contextlib.closing(App(tmp_path / "journal")) as app:

        @app.effect(once_per=lambda invoice: invoice)
        def mail(invoice: int) -> None:
            raise Crash

        @mail.reconcile
        def find_mail(invoice: int) -> None:
            raise NotPerformed("not in the log")

        with pytest.raises(Crash):
            mail(7)

        assert [effect.call for effect in Admin(app.journal).attention()] == ["mail(invoice=7)"]
        with app.worker():
            wait_until(lambda: not Admin(app.journal).status().needs_operator)


def test_bulk_resolution_takes_only_the_shown_uncertain_effects_of_one_function(collector: Collector) -> None:
    collector.park("refused")
    collector.park("shown", "changed", "unseen", failure=TimeoutError)
    collector.method = "debit"
    collector.park("other", failure=TimeoutError)
    admin = collector.admin
    records = {name: admin.job("collect", name).effects[0].record for name in ("refused", "shown", "changed", "other")}
    admin.resolve(records["changed"].key, LOST, **BY)

    applied = admin.resolve_all("charge", [each.position for each in records.values()], Accepted("ch-1"), **BY)

    assert (applied.changed, applied.skipped) == (1, 3)
    assert sorted(str(effect.op_id) for effect in admin.attention()) == ["other", "unseen"]


def test_errors_with_other_words_or_types_form_other_groups(app: App) -> None:
    @app.handler(retry=Retry(1))
    def work(text: str) -> None:
        raise KeyError(text) if text == "no card" else ValueError(text)

    texts = [
        "Request req_xKqTfb: down",
        "Request req_Zh3k: down",
        "no mailbox a@b.org",
        "no mailbox c@d.org",
        "no card",
    ]
    work.submit_all((str(number), text) for number, text in enumerate([*texts, "no cards"]))
    app.recover()

    assert [(each.count, each.effect) for each in Admin(app.journal).failures()] == [(2, None)] * 2 + [(1, None)] * 2


def test_status_names_the_worker_of_each_running_job_and_call(app: App) -> None:
    release, admin = threading.Event(), Admin(app.journal)
    charge = app.effect(name="charge", once_per=lambda order: order)(lambda order: release.wait(30))
    app.handler(name="work")(charge).submit(7, id="a")

    with app.worker(concurrency=2):
        try:
            wait_until(lambda: (status := admin.status()).oldest_call is not None and bool(status.workers))
            status, detail = admin.status(), admin.job("work", "a")
            with pytest.raises(EffectInFlightError):
                admin.check_resolve(("charge", 7), LOST)
        finally:
            release.set()

    (worker,) = status.workers
    assert status.oldest_call is not None
    assert (worker.concurrency, [job.id for job in worker.jobs], status.oldest_call.name) == (2, ["a"], "charge")
    assert {detail.job.worker, detail.effects[0].worker, status.oldest_call.worker} == {f"{worker.host}:{worker.pid}"}


@pytest.mark.slow
def test_status_lists_an_overdue_job_apart_from_the_slots(app: App) -> None:
    release, admin = threading.Event(), Admin(app.journal)
    charge = app.effect(name="charge", run_timeout=0.01)(lambda: release.wait(30))
    handler_of(app, name="work")(lambda order: charge()).submit(7, id="a")

    with app.worker():
        try:
            wait_until(lambda: admin.status().overdue == 1)
            (worker,) = admin.status().workers
        finally:
            release.set()

    assert ([job.id for job in worker.overdue], worker.jobs) == (["a"], [])


def test_status_shows_the_jobs_in_line_for_a_limit(app: App) -> None:
    app.limit("unused", concurrency=2)
    send = app.effect(name="send", limit=app.limit("provider", rate=(1, 60)))(lambda: None)
    handler_of(app, name="work")(lambda order: send()).submit_all((str(number), number) for number in range(3))
    app.recover()
    admin = Admin(app.journal)

    assert admin.status().limits == [LimitStatus("provider", None, (1, 60), waiting=2, is_saturated=True)]
    with app.worker(handlers=[]):
        wait_until(lambda: bool(admin.status().workers))
        assert admin.status().limits[1] == LimitStatus("unused", 2, None)


def test_limit_with_many_values_reports_a_lower_bound(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    limit = app.limit("customer", rate=(1, 60)).by(lambda customer: customer)
    send = app.effect(name="send", limit=limit)(lambda customer: None)
    handler_of(app, name="work")(lambda order: send(order % 3)).submit_all((str(number), number) for number in range(9))
    app.recover()
    assert Admin(app.journal).status().limits[0].waiting == 6

    monkeypatch.setattr("journal.admin._reports.flow_control.PAGE_RECORDS", 2)
    monkeypatch.setattr("journal.admin._reports.flow_control._LINES_MAX", 2)
    assert Admin(app.journal).status().limits[0].waiting == 5


def test_function_that_is_held_is_listed_like_a_limit(app: App) -> None:
    @app.effect
    def send() -> None:
        raise RetryAfter(30)

    handler_of(app, name="work")(lambda order: send()).submit(1, id="a")
    app.recover()

    status = Admin(app.journal).status()
    assert status.limits == [LimitStatus("send", None, None, 0, 1, status.at + 30 * 10**9, True)]


@pytest.mark.slow
def test_other_process_sees_that_a_worker_is_out_of_space(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "journal", "status", str(tmp_path)]
    with contextlib.closing(App(tmp_path, map_size=2**20, max_size=2**20)) as app, app.worker():
        assert not Admin(app.journal).status().is_full
        with pytest.raises(JournalFullError):
            app.journal.append("filler", "x" * 900_000, op_id="1")
        assert Admin(app.journal).status().needs_operator
        wait_until(lambda: b"The journal is full" in subprocess.run(command, capture_output=True, check=False).stdout)


# Why did it fail?


def test_job_has_one_traceback_for_each_failed_attempt(service: Service) -> None:
    app, clock = service.app, service.clock

    @app.step(retry=Retry(1), on_exhausted="raise")
    def quote() -> None:
        raise OSError("no quote")

    @app.handler(retry=Retry(2))
    def work(order: int) -> None:
        with contextlib.suppress(journal.EffectFailedError):
            quote()
        raise KeyError("no price")

    work.submit(1, id="a")
    app.recover()
    clock.advance(60)
    app.recover()

    found = Admin(app.journal).job("work", "a").tracebacks
    assert [(each.kind, each.name) for each in found] == [("step", "quote"), ("handler", "work"), ("handler", "work")]
    assert found[0].text.endswith("in quote\nOSError: no quote")


def test_effect_has_the_tracebacks_of_its_attempts(collector: Collector) -> None:
    collector.park("a")

    found = collector.admin.tracebacks(key_in_job(collector.app.journal, "collect", "a", "charge"))

    assert ["in request_payment" in each.text for each in found] == [True, True]
    assert found == collector.admin.job("collect", "a").tracebacks


def test_diverged_job_shows_both_calls_until_the_change_is_accepted(collector: Collector) -> None:
    collector.diverge("a")
    admin = collector.admin

    detail = admin.job("collect", "a")
    assert detail.missing_call is not None
    assert detail.new_call is not None
    assert (detail.missing_call.name, detail.new_call.name) == ("charge", "debit")
    assert detail.missing_call.arguments == detail.new_call.arguments == {"invoice": detail.data}

    assert admin.apply(admin.preview("retry"), accept_changes=True, **BY) == Applied(1, 0)
    collector.app.recover()
    assert (collector.statuses(), admin.job("collect", "a").missing_call) == ({"a": "completed"}, None)


def test_job_that_diverges_by_returning_has_no_new_call(app: App) -> None:
    rounds = iter([True, False])
    send = app.effect(name="send")(lambda: None)
    job = handler_of(app, name="work")(lambda order: next(rounds) and [send(), app.wait_for("go")]).submit(1, id="a")
    app.recover()
    job.deliver("go")
    app.recover()

    detail = Admin(app.journal).job("work", "a")
    assert (detail.missing_call is not None, detail.new_call) == (True, None)


def test_erasure_removes_the_arguments_of_a_diverging_call(collector: Collector) -> None:
    collector.diverge("a")
    collector.admin.cancel("collect", "a", **BY)

    collector.admin.erase("collect", "a", **BY)

    assert b'"customer"' not in b"".join(repr(row).encode() for row in collector.app.journal._store.read_log(0, 100))


def test_job_shows_its_children_and_what_it_waits_for(collector: Collector) -> None:
    collector.due = ["a", "b", "c"]
    admin = collector.admin
    admin.pause("handler", "collect", **BY)
    collector.nightly.submit(datetime.now(UTC), id="tonight")
    collector.app.recover()
    admin.cancel("collect", "b", **BY)

    detail = admin.job("nightly", "tonight")

    assert detail.children == {"pending": 2, "cancelled": 1}
    assert [job.id for job in detail.awaited_jobs] == ["a", "c"]


def test_job_shows_the_events_or_the_earlier_job_that_it_waits_for(app: App) -> None:
    work = handler_of(app, name="work", ordered_by=lambda order: 0)(lambda order: app.wait_any("answer", ["yes", "no"]))
    work.submit_all([("first", 1), ("second", 2)])
    app.recover()

    first, second = (Admin(app.journal).job("work", name) for name in ("first", "second"))

    assert (first.awaited_messages, [job.id for job in second.awaited_jobs]) == (["yes", "no"], ["first"])


# How do I stop the damage?


def test_resume_ends_only_the_pause_that_the_operator_saw(collector: Collector) -> None:
    admin = collector.admin
    admin.pause("effect", "charge", **BY)
    (seen,) = admin.status().pauses
    admin.resume("effect", "charge", **BY)
    admin.pause("effect", "charge", actor="ben", reason="a second outage")

    assert not admin.resume("effect", "charge", expected_position=seen.position, **BY)
    assert admin.resume("effect", "charge", expected_position=admin.status().pauses[0].position, **BY)


# How do I fix 200 at once?


def test_bulk_retry_changes_only_the_matching_jobs(collector: Collector) -> None:
    collector.park("a", "b")
    collector.park("c", customer="ben")
    admin, done = collector.admin, list[int]()
    head = admin.journal.head()

    preview = admin.preview("retry", labels={"customer": "ann"})
    assert (preview.count, admin.journal.head()) == (2, head)
    assert admin.apply(preview, progress=done.append, **BY) == Applied(changed=2, skipped=0)

    collector.app.recover()
    assert (collector.statuses(), done) == ({"a": "completed", "b": "completed", "c": "parked"}, [2])
    assert ("ann", "ticket 7") in [
        (entry.fields.get("actor"), entry.fields.get("note")) for entry in admin.job("collect", "a").timeline
    ]


def test_bulk_retry_leaves_out_jobs_with_an_uncertain_effect(collector: Collector) -> None:
    collector.park("lost", failure=TimeoutError)
    head = collector.app.journal.head()

    preview = collector.admin.preview("retry")

    assert (preview.count, preview.uncertain, collector.admin.apply(preview, **BY)) == (0, 1, Applied(0, 0))
    assert collector.app.journal.head() == head


def test_job_that_changed_after_the_preview_is_skipped_and_counted(collector: Collector) -> None:
    collector.park("parked-again", "cancelled", "unchanged")
    admin = collector.admin
    preview = admin.preview("retry")
    admin.cancel("collect", "cancelled", **BY)
    admin.retry("collect", "parked-again", **BY)
    collector.park("new")

    assert admin.apply(preview, **BY) == Applied(changed=1, skipped=2)
    assert [name for name, status in collector.statuses().items() if status == "pending"] == ["unchanged"]


def test_job_that_changes_during_a_bulk_action_is_skipped(
    collector: Collector, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.app._engine.changes.batches.BATCH_JOBS", 1)
    monkeypatch.setattr("journal.admin._actions.bulk._SHOWN_JOBS", 1)
    collector.park("a", "b")
    admin = collector.admin

    applied = admin.apply(admin.preview("cancel"), progress=lambda _: admin.retry("collect", "b", **BY), **BY)

    assert (applied, collector.statuses()) == (Applied(1, 1), {"a": "cancelled", "b": "pending"})


def test_bulk_cancel_includes_the_backlog_but_no_later_job(collector: Collector) -> None:
    collector.submit("a", "b")
    preview = collector.admin.preview("cancel", handler="collect")
    collector.submit("later")

    assert collector.admin.apply(preview, **BY) == Applied(2, 0)
    collector.app.recover()
    assert collector.charges == ["later"]


def test_bulk_cancel_skips_no_job_that_it_has_woken_itself(app: App) -> None:
    child = handler_of(app, name="child", ordered_by=lambda order: 0)(lambda order: app.wait_for("never"))
    parent = handler_of(app, name="parent")(lambda order: child.job("first").result())
    child.submit_all([("first", 1), ("second", 2), ("third", 3)])
    handler_of(app, name="watcher")(lambda order: child.job("second").result()).submit(0, id="a")
    parent.submit(0, id="a")
    app.recover()
    admin = Admin(app.journal)

    assert admin.apply(admin.preview("cancel"), **BY) == Applied(5, 0)
    assert {job.status for job in app.jobs()} == {"cancelled"}


def test_invalid_bulk_action_changes_nothing(collector: Collector) -> None:
    collector.park("a")
    admin: Any = collector.admin
    preview, head = admin.preview("cancel"), admin.journal.head()
    requests: list[Any] = [
        (ValueError, lambda: admin.preview("erase")),
        (TypeError, lambda: admin.preview("cancel", customer="ann")),
        (ValueError, lambda: admin.preview("cancel", prefix="")),
        (ValueError, lambda: admin.apply(preview, actor="ann", reason=" ")),
        (TypeError, lambda: admin.apply({"action": "cancel"}, **BY)),
        (TypeError, lambda: admin.apply(preview, progress=7, **BY)),
    ]
    for error, request in requests:
        with pytest.raises(error):
            request()
    assert admin.journal.head() == head


def test_error_in_a_batch_is_raised(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> None:
    collector.park("a")
    monkeypatch.setattr("journal.app._engine.changes.resuming.retry_write", lambda *_, **__: 1 / 0)

    with pytest.raises(ZeroDivisionError):
        collector.admin.apply(collector.admin.preview("retry"), **BY)


# When does it run next?


def test_schedule_is_late_unless_it_is_paused(collector: Collector) -> None:
    admin = collector.admin
    tick = int(datetime(2026, 1, 1, 1, tzinfo=UTC).timestamp()) * 10**9
    (schedule,) = admin.status().schedules
    assert (schedule.next_at, schedule.last_at, schedule.is_late) == (tick, None, False)

    collector.clock.advance(3_700)
    assert [(each.late_seconds, each.is_late) for each in admin.status().schedules] == [(100, True)]
    admin.pause("handler", "nightly", **BY)
    assert not admin.status().schedules[0].is_late

    admin.resume("handler", "nightly", **BY)
    collector.app.recover()
    assert [(each.last_at, each.next_at) for each in admin.status().schedules] == [(tick, tick + 86_400 * 10**9)]
    admin.retire("nightly", **BY)
    assert admin.status().schedules == []


def test_status_works_on_a_host_without_the_time_zone(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> None:
    def find(name: str) -> None:
        raise ZoneInfoNotFoundError(name)

    monkeypatch.setattr("journal.admin.ZoneInfo", find)

    assert collector.admin.status().schedules[0].next_at is None


def test_schedule_that_is_run_by_hand_keeps_its_ticks(service: Service) -> None:
    app = service.app
    ticks: list[datetime] = []
    app.schedule(60, name="report")(lambda at: ticks.append(at))  # noqa: PLW0108 - a handler needs a signature
    admin = Admin(app.journal)
    (seen,) = admin.status().schedules
    service.clock.advance(60)

    assert admin.run_schedule("report", expected_position=seen.position, **BY) == "2026-01-01T00:01:00Z-manual"
    assert admin.run_schedule("report", expected_position=seen.position, **BY) is None
    assert admin.run_schedule("report", **BY) is None
    app.recover()

    assert ticks == [datetime(2026, 1, 1, 0, 1, tzinfo=UTC)] * 2
    with pytest.raises(ValueError, match="the journal has: report"):
        admin.run_schedule("reprot", **BY)


def test_schedule_is_not_run_if_a_tick_arrives_meanwhile(tmp_path: Path) -> None:
    clock, ticks = ManualClock(), [datetime.now(UTC)]

    def add_tick_first() -> int:
        if is_armed and ticks:
            report.submit(ticks.pop(), id="tick")
        return clock()

    is_armed = False
    with contextlib.closing(App(tmp_path, clock=add_tick_first)) as app:
        report: Any = app.schedule(60, name="report")(lambda at: None)
        admin = Admin(app.journal)
        is_armed = True

        assert admin.run_schedule("report", expected_position=0, **BY) is None
        assert [job.id for job in app.jobs()] == ["tick"]


# Duplicates, restores and the rule of `resolve`


def test_known_duplicate_needs_an_operator_until_it_is_acknowledged(collector: Collector) -> None:
    key, admin = collector.duplicate("a"), collector.admin
    (duplicate,) = admin.duplicates()
    assert (duplicate.attempt, duplicate.result, duplicate.effect.record.proof) == (1, "ch-late", "ch-1")
    assert (admin.status().duplicates, admin.status().needs_operator) == (1, True)

    assert not admin.acknowledge(key, expected_position=1, **BY)
    assert admin.acknowledge(key, expected_position=duplicate.position, **BY)

    assert (admin.duplicates(), admin.status().needs_operator, admin.acknowledge(key, **BY)) == ([], False, False)
    assert admin.journal.history(key)[-1].error == "duplicate acknowledged: ticket 7 (by ann)"


def test_erasure_removes_the_result_of_an_acknowledged_duplicate(collector: Collector) -> None:
    collector.admin.acknowledge(collector.duplicate("a"), **BY)

    collector.admin.erase("collect", "a", **BY)

    assert "ch-late" not in repr(list(collector.app.journal.log()))


def test_restore_shows_its_jobs_and_the_effects_without_a_lookup(collector: Collector, tmp_path: Path) -> None:
    collector.submit("a", "b")
    collector.charge.reconcile(lambda invoice: None)
    collector.app.journal.backup(tmp_path / "backup")

    with journal.open(tmp_path / "backup") as j:
        admin = Admin(j)
        restore = admin.status().restore
        assert restore is not None
        assert (restore.jobs, restore.without_lookup) == (2, ["debit"])
        assert not admin.confirm_restored(expected_id="another", **BY)
        assert admin.confirm_restored(expected_id=restore.id, without_logs=True, **BY)
        assert (admin.status().restore, admin.confirm_restored(**BY)) == (None, False)


def test_check_resolve_raises_like_resolve_and_changes_nothing(collector: Collector) -> None:
    collector.park("lost", failure=TimeoutError)
    collector.submit("paid")
    collector.app.recover()
    collector.app.close()

    with journal.open(collector.location, readonly=True) as j:
        Admin(j).check_resolve(key_in_job(j, "collect", "lost", "charge"), LOST, resend=True)
        with pytest.raises(EffectConflictError, match="is accepted"):
            Admin(j).check_resolve(key_in_job(j, "collect", "paid", "charge"), LOST)
