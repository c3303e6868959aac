"""Names and arguments that 1.0 no longer has, which mypy and pyright must reject. This file is never run.

As in `api.py`, a `type: ignore` comment is an error if it is unnecessary. pyright ignores the error code in the
comment, so each rejected call comes after a correct one, which shows that the rest of the call is valid.
"""
# ruff: noqa: B018 - naming an attribute is enough for a type checker
# pyright: reportUnusedExpression=false

from datetime import datetime, timedelta
from typing import Any, assert_type

import journal
import journal.admin
from journal import AsyncJournal, Attempt, Committed, Envelope, Intent, Journal, Reducer, Retry, Settled, Stop
from journal.admin import Admin, Applied, CursorMove, CursorStatus, EffectDetail, Status
from journal.contrib.sql import ReadModel
from journal.testing import CrashReport, ManualClock
from journal.values import EffectRecord


def intents(_: Committed) -> list[Intent]:
    return []


def moved_to_store(j: Journal, async_j: AsyncJournal) -> None:
    j.backup  # type: ignore[attr-defined]
    async_j.backup  # type: ignore[attr-defined]
    j.compact  # type: ignore[attr-defined]
    async_j.compact  # type: ignore[attr-defined]
    j.forget_events  # type: ignore[attr-defined]
    async_j.forget_events  # type: ignore[attr-defined]
    j.prune_effects  # type: ignore[attr-defined]
    async_j.prune_effects  # type: ignore[attr-defined]
    j.reset  # type: ignore[attr-defined]
    async_j.reset  # type: ignore[attr-defined]
    j.floor  # type: ignore[attr-defined]
    async_j.floor  # type: ignore[attr-defined]
    j.epoch  # type: ignore[attr-defined]
    async_j.epoch  # type: ignore[attr-defined]
    j.stats  # type: ignore[attr-defined]
    async_j.stats  # type: ignore[attr-defined]
    j.verify  # type: ignore[attr-defined]
    async_j.verify  # type: ignore[attr-defined]
    j.vacuum  # type: ignore[attr-defined]
    async_j.vacuum  # type: ignore[attr-defined]
    j.reindex  # type: ignore[attr-defined]
    async_j.reindex  # type: ignore[attr-defined]
    j.log  # type: ignore[attr-defined]
    async_j.log  # type: ignore[attr-defined]
    j.history  # type: ignore[attr-defined]
    async_j.history  # type: ignore[attr-defined]
    j.import_events  # type: ignore[attr-defined]
    async_j.import_events  # type: ignore[attr-defined]


def moved_to_admin(j: Journal, async_j: AsyncJournal) -> None:
    j.restored  # type: ignore[attr-defined]
    async_j.restored  # type: ignore[attr-defined]
    j.fire_timers  # type: ignore[attr-defined]
    async_j.fire_timers  # type: ignore[attr-defined]
    j.resolve  # type: ignore[attr-defined]
    async_j.resolve  # type: ignore[attr-defined]
    j.confirm_restored  # type: ignore[attr-defined]
    async_j.confirm_restored  # type: ignore[attr-defined]
    j.cursors  # type: ignore[attr-defined]
    async_j.cursors  # type: ignore[attr-defined]
    j.delete_cursor  # type: ignore[attr-defined]
    async_j.delete_cursor  # type: ignore[attr-defined]


def deleted_or_renamed_methods(j: Journal, async_j: AsyncJournal) -> None:
    j.consume  # type: ignore[attr-defined]
    async_j.consume  # type: ignore[attr-defined]
    j.project  # type: ignore[attr-defined]
    async_j.project  # type: ignore[attr-defined]
    j.wait  # type: ignore[attr-defined]
    async_j.wait  # type: ignore[attr-defined]
    j.record  # type: ignore[attr-defined]
    async_j.record  # type: ignore[attr-defined]


def admin_is_no_longer_constructed(j: Journal, async_j: AsyncJournal) -> None:
    assert_type(j.admin, Admin)
    assert_type(async_j.admin, Admin)
    Admin(j)  # type: ignore[arg-type]
    Admin(async_j.sync)  # type: ignore[arg-type]


def renamed_in_admin(admin: Admin) -> None:
    admin.effect  # type: ignore[attr-defined]
    admin.check_resolve  # type: ignore[attr-defined]
    admin.skip_event  # type: ignore[attr-defined]
    journal.admin.RunningCall  # type: ignore[attr-defined]

    admin.retry_consumer("mail", actor="ann", reason="fixed", position=7)
    admin.retry_consumer("mail", actor="ann", reason="fixed", skipped=7)  # type: ignore[call-arg]


def renamed_fields(
    applied: Applied, move: CursorMove, cursor: CursorStatus, effect: EffectDetail, status: Status
) -> None:
    applied.skipped  # type: ignore[attr-defined]
    move.skipped  # type: ignore[attr-defined]
    cursor.skipped  # type: ignore[attr-defined]
    effect.is_found_after_refusal  # type: ignore[attr-defined]
    status.refused  # type: ignore[attr-defined]
    status.refused_in_a_row  # type: ignore[attr-defined]
    status.long_skipped  # type: ignore[attr-defined]
    status.oldest_call  # type: ignore[attr-defined]


def arguments_of_journal(j: Journal) -> None:
    j.recover("mail", intents=intents, timeout=2)
    j.recover(intents=intents)  # type: ignore[call-arg]
    j.recover("mail", intents=intents, limit=100)  # type: ignore[call-arg]
    j.recover("mail", intents=intents, progress=print)  # type: ignore[call-arg]
    j.recover("mail", intents=intents, on_uncertain="continue")  # type: ignore[call-arg]

    j.consumer("mail", intents=intents)
    j.consumer("mail", intents=intents, on_uncertain="continue")  # type: ignore[call-arg]

    j.wait_for_cursor("mail", 7, timeout=5)
    j.wait_for_cursor("mail", 7, timeout=timedelta(seconds=5))
    j.wait_for_cursor("mail", 7, 5)  # type: ignore[call-arg]


async def arguments_of_async_journal(j: AsyncJournal) -> None:
    await j.recover("mail", intents=intents, timeout=2)
    await j.recover(intents=intents)  # type: ignore[call-arg]
    await j.recover("mail", intents=intents, limit=100)  # type: ignore[call-arg]
    await j.recover("mail", intents=intents, progress=print)  # type: ignore[call-arg]
    await j.recover("mail", intents=intents, on_uncertain="continue")  # type: ignore[call-arg]

    j.consumer("mail", intents=intents)
    j.consumer("mail", intents=intents, on_uncertain="continue")  # type: ignore[call-arg]

    await j.wait_for_cursor("mail", 7, timeout=5)
    await j.wait_for_cursor("mail", 7, timeout=timedelta(seconds=5))
    await j.wait_for_cursor("mail", 7, 5)  # type: ignore[call-arg]


async def arguments_of_open(url: str) -> None:
    journal.open(url)
    journal.open(url, schema="shop")  # type: ignore[call-arg]
    journal.open(url, failover="lossless")  # type: ignore[call-arg]
    journal.open(url, fsync="unchecked")  # type: ignore[call-arg]
    journal.open(url, map_size=1024)  # type: ignore[call-arg]

    await journal.open_async(url)
    await journal.open_async(url, schema="shop")  # type: ignore[call-arg]
    await journal.open_async(url, failover="lossless")  # type: ignore[call-arg]
    await journal.open_async(url, fsync="unchecked")  # type: ignore[call-arg]
    await journal.open_async(url, map_size=1024)  # type: ignore[call-arg]


def arguments_of_store(j: Journal, age: timedelta) -> None:
    j.store.forget_events("order-", older_than=age, past_failures=True)
    j.store.forget_events("order-", older_than=age, past_refusals=True)  # type: ignore[call-arg]

    j.store.prune_effects(older_than=age)
    j.store.prune_effects(older_than=age, settled_before=0)  # type: ignore[call-arg]
    j.store.prune_effects(older_than=30)  # type: ignore[arg-type]


def keyword_only_arguments() -> None:
    Intent("charge", str, reconcile=str)
    Intent("charge", str, str)  # type: ignore[call-arg]

    Reducer(int, max, int, snapshot_every=10)
    Reducer(int, max, int, 10)  # type: ignore[call-arg]

    Retry(stuck_after=3)
    Retry(3)  # type: ignore[call-arg]
    Retry(attempts=3)  # type: ignore[call-arg]
    Retry().attempts  # type: ignore[attr-defined]


def times(event: Committed, envelope: Envelope, record: EffectRecord, settled: Settled, attempt: Attempt) -> None:
    assert_type(event.at, datetime)
    assert_type(event.at_ns, int)
    assert_type(envelope.at, datetime)
    assert_type(envelope.at_ns, int)
    assert_type(record.first_at, datetime)
    assert_type(settled.stopped, Stop | None)
    if settled.stopped:
        assert_type(settled.stopped.retry_at, datetime | None)
    attempt.not_after  # type: ignore[attr-defined]


def removed_after_rc8(report: CrashReport, retry: Retry, clock: ManualClock, connect: Any, apply: Any) -> None:
    report.untested
    report.skipped  # type: ignore[attr-defined]
    retry.allows  # type: ignore[attr-defined]

    clock.advance(5)
    clock.advance(seconds=5)  # type: ignore[call-arg]

    ReadModel("sales", connect, apply, reset=[])
    ReadModel("sales", connect, function=apply, reset=[])  # type: ignore[call-arg]
