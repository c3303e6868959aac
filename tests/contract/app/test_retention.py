"""`App(retention=..., forget_after=...)`."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import (
    Accepted,
    AlreadyCommitted,
    App,
    EffectFailedError,
    EffectUnresolvedError,
    IdentityConflictError,
    Intent,
    NotPerformed,
    Retry,
)
from journal._core.effects.duplicates import read_pending
from journal._core.removal import deletion
from journal._core.stored_jobs import reading
from journal._format.records import LATE, VIA_RESOLVE, StoredEffectEvent
from journal._storage.lmdb.format import log_key
from journal._storage.postgres.reader import QueryReader
from journal.admin import Admin
from journal.app._engine.changes import cancelling, late_outcomes
from journal.app._engine.queue import intake
from journal.app._engine.retention import expiry, scans
from journal.app._engine.running import recording
from journal.errors import CorruptRecordError, EffectPrunedError, JobNotFoundError, JournalFullError
from journal.testing import ManualClock
from tests.support.apps import DAY, by_order, status
from tests.support.journals import leave_open
from tests.support.lmdb_files import read_rows, write_rows
from tests.support.mailer import BY
from tests.support.rows import commit
from tests.support.stubs import RecordingLogger
from tests.support.threads import wait_until

MONTH = 30 * DAY
NO_CONTENT = ("pruned", "gap", "private")


class Shop:
    """An app that keeps jobs for a day and their IDs for a month. Only `mail` and `quote` have `once_per`.

    Attributes:
        runs: The name and the argument of each attempt.
        failure: Raised by each attempt. `TimeoutError` is ambiguous, and `NotPerformed` is definite.
    """

    def __init__(self, path: Any, clock: ManualClock, **options: Any) -> None:
        self.clock = clock
        self.app = app = App(
            path, clock=clock, **{"retention": DAY, "forget_after": MONTH, "concurrency": 1, **options}
        )
        self.runs: list[tuple[str, int]] = []
        self.failure: type[Exception] | None = None
        self.charge = app.effect(name="charge")(self.function("charge"))
        self.mail = app.effect(name="mail", once_per=by_order)(self.function("mail"))
        self.quote = app.step(name="quote", once_per=by_order)(self.function("quote"))

    def function(self, name: str) -> Callable[[int], int]:
        def run(order: int) -> int:
            self.runs.append((name, order))
            if self.failure:
                raise self.failure("no answer")
            return order

        return run

    def handler(self, function: Callable[[int], Any] = by_order, name: str = "orders", **options: Any) -> Any:
        return self.app.handler(name=name, **options)(function)

    def recover(self, *pauses: float) -> None:
        for seconds in pauses or [0]:
            self.clock.advance(seconds)
            self.app.recover()

    def expire(self, after: float = 0) -> None:
        """Delete what has expired and do nothing else, as another worker could at any moment."""
        self.clock.advance(after)
        session = self.app._opener.get()
        registry = session.registry
        assert registry.periods is not None
        passes = scans.Retention(session.ctx, registry.periods, registry.handlers, registry.callees)
        session.run(passes.run_pass())

    def jobs(self) -> list[str]:
        return [job.id for job in self.app.jobs()]

    def operations(self) -> list[str]:
        return [committed.op_id for committed in self.app.journal.read("orders")]

    def kinds(self) -> Counter[str]:
        """Count the records that are left, by kind."""
        return Counter(e.kind.removeprefix("durability/") for e in self.app.journal.log() if e.kind not in NO_CONTENT)


OpenShop = Callable[..., Shop]
LAST_OPERATION = {"operation": 1, "job": 1}
"""What is left of a stream whose jobs have all been forgotten."""


@pytest.fixture
def open_shop(path: Any) -> Iterator[OpenShop]:
    """Return a function that opens another app on the journal. On LMDB, the open apps have to share one handle."""
    clock = ManualClock()
    shops: list[Shop] = []

    def open_one(location: Any = path, **options: Any) -> Shop:
        shop = Shop(location, clock, **options)
        if isinstance(path, Path) and shops and "state" not in options:
            shop.app._opener._open_journal = lambda: shops[0].app.journal
        shops.append(shop)
        return shop

    yield open_one
    for shop in shops:
        shop.app.close()
    with journal.open(path) as j:
        assert list(j.verify()) == []


@pytest.fixture
def shop(open_shop: OpenShop) -> Shop:
    return open_shop()


@pytest.fixture
def before(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., None]]:
    """Return a function that makes something happen just before the next call of an internal method."""
    results: list[object] = []

    def arrange(owner: Any, method: str, action: Callable[[], object], skip: int = 0) -> None:
        original = getattr(owner, method)

        def interrupted(*arguments: Any, **options: Any) -> Any:
            monkeypatch.setattr(owner, method, original)
            if skip:
                arrange(owner, method, action, skip - 1)
            else:
                results.append(action())
            return original(*arguments, **options)

        monkeypatch.setattr(owner, method, interrupted)

    yield arrange
    assert results, "the method was not called"


def submit(handler: Any, *ids: str) -> list[Any]:
    return list(handler.submit_all((name, 1) for name in ids))


# Jobs and their IDs


@pytest.mark.parametrize("store", ["default", "memory"])
def test_all_records_of_expired_jobs_are_deleted(open_shop: OpenShop, path: Any, store: str) -> None:
    shop = open_shop(path if store == "default" else ":memory:")
    app, limit = shop.app, shop.app.limit("provider", concurrency=1, rate=(10, 1))
    ship = app.effect(name="ship", limit=limit)(by_order)
    child = shop.handler(shop.quote, "children")

    def fulfil(order: int) -> None:
        app.patched("new")
        app.wait_for("approval")
        child.submit(shop.mail(shop.charge(ship(order))), id=str(order)).result()

    orders = shop.handler(fulfil, ordered_by=by_order, labels=lambda order: {"order": str(order)})
    for order in range(3):
        orders.submit(order, id=str(order), delay=1).deliver("approval")
    Admin(app.journal).pause("effect", "ship", **BY)
    Admin(app.journal).resume("effect", "ship", **BY)
    shop.recover(1, 1, DAY - 2)
    assert len(shop.jobs()) == 6

    shop.recover(2)
    assert (shop.jobs(), shop.operations(), list(app.jobs(labels={"order": "1"}))) == ([], [], [])
    assert shop.kinds().keys() == {"operation", "job", "tombstones"}

    shop.recover(MONTH)
    assert shop.kinds() == {"operation": 2, "job": 2}
    assert len(list(app.journal.log())) <= 11
    assert list(app.journal.verify()) == []


@pytest.mark.parametrize("name", ["first", "last"])
def test_expired_id_does_not_run_again(shop: Shop, name: str) -> None:
    orders, j = shop.handler(shop.charge), shop.app.journal
    original = {each.op_id: each for each in j.append_all("orders", [("first", 1), ("last", 1)])}[name]
    shop.recover(0, DAY, MONTH - DAY - 1)

    job = orders.submit(1, id=name)
    j.save_cursor("handler:orders", 0, stream="orders")
    shop.recover()

    assert (len(shop.runs), shop.jobs()) == (2, [])
    for method in (job.info, job.result, job.cancel):
        with pytest.raises(JobNotFoundError, match="deleted after the retention period") as raised:
            method()
        assert raised.value.reason == "expired"
    assert j.append("orders", 1, op_id=name) == AlreadyCommitted(
        "orders", original.sequence, original.position, name, ""
    )
    with pytest.raises(IdentityConflictError):
        orders.submit(2, id=name)


def test_each_id_is_new_again_after_its_own_forget_after(shop: Shop) -> None:
    orders = shop.handler(shop.charge)
    for name in ("old", "recent", "last"):
        submit(orders, name)
        shop.recover()
        shop.clock.advance(1)
    shop.recover(DAY, MONTH - DAY - 3)

    submit(orders, "old", "recent", "last")
    shop.recover()

    assert (shop.jobs(), len(shop.runs)) == (["old"], 4)
    assert shop.app.journal.sequence("orders") == 4


def test_id_is_never_forgotten_by_default(open_shop: OpenShop) -> None:
    shop = open_shop(forget_after=None)
    orders = shop.handler(shop.charge)
    for _ in range(2):
        submit(orders, "a", "b")
        shop.recover(0, 100 * MONTH)
    assert len(shop.runs) == 2


def test_jobs_of_a_retired_handler_expire_but_not_those_of_another_app(open_shop: OpenShop) -> None:
    other, shop = open_shop(retention=None, forget_after=None), open_shop()
    submit(other.handler(), "a", "b")
    other.app.effect(name="other", once_per=by_order)(by_order)(1)
    other.recover()

    shop.recover(MONTH)
    assert other.jobs() == ["a", "b"]
    Admin(shop.app.journal).retire("orders", **BY)
    shop.recover()

    assert shop.kinds() == {**LAST_OPERATION, "pause": 1, "call": 2, "effect": 2}


def test_erased_pruned_and_reset_jobs_expire(shop: Shop) -> None:
    orders, j = shop.handler(lambda order: shop.mail(shop.charge(order))), shop.app.journal
    for number, name in enumerate(("pruned", "erased", "reset")):
        orders.submit(number, id=name)
    shop.recover()
    Admin(j).erase("orders", "erased", **BY)
    j.prune_effects(settled_before=shop.clock() + 1)
    j.reset("orders")

    shop.recover(DAY)
    assert shop.kinds() == {"compaction": 1, "reset": 1, "tombstones": 1}
    with pytest.raises(EffectPrunedError):
        shop.mail(0)
    shop.recover(MONTH)
    assert (j.stats().pruned, j.stats().operations) == (0, 0)


def test_forgotten_ticks_are_not_created_again(open_shop: OpenShop) -> None:
    shop = open_shop(retention=0, forget_after=0)
    ticks: list[datetime] = []

    @shop.app.schedule(60, missed="all")
    def tick(at: datetime) -> None:
        ticks.append(at)

    shop.recover(0, 60, 120, 0, 60)

    assert len(ticks) == len(set(ticks)) == 4
    assert shop.kinds() == {**LAST_OPERATION, "schedule": 1}


# Jobs that need other jobs


@pytest.mark.parametrize("role", ["parent", "watcher"])
def test_job_is_kept_while_its_parent_or_a_watcher_is_unfinished(shop: Shop, role: str) -> None:
    orders = shop.handler()

    def follow(_: int) -> int:
        job = orders.submit(1, id="needed")
        if role == "watcher":
            job.result()
        shop.app.wait_for("go")
        return int(job.result())

    if role == "watcher":
        submit(orders, "needed")
    (waiting,) = submit(shop.handler(follow, "follow"), "waiting")
    submit(orders, "other")
    shop.recover(0, MONTH)
    assert sorted(shop.jobs()) == ["needed", "waiting"]

    waiting.deliver("go")
    shop.recover()
    assert (waiting.result(), shop.jobs()) == (1, ["waiting"])


def test_job_that_reads_the_result_of_an_expired_child_is_parked(shop: Shop) -> None:
    orders = shop.handler(shop.charge)
    submit(orders, "a", "b")
    shop.recover(0, DAY)

    def parent(_: int) -> Any:
        return orders.submit(1, id="a").result()

    (job,) = submit(shop.handler(parent, "parent"), "p")
    shop.recover()

    assert (status(job), len(shop.runs)) == (("parked", "error"), 2)
    assert "retention" in job.info().error


def test_cancel_reaches_a_grandchild_below_a_finished_child(shop: Shop, before: Callable[..., None]) -> None:
    leaves = shop.handler(lambda _: shop.app.wait_for("go"), "leaves")
    middle = shop.handler(lambda _: leaves.submit(1, id="leaf").id, "middle")
    (root,) = submit(shop.handler(lambda _: [middle.submit(1, id="middle").id, shop.app.wait_for("go")]), "root")
    shop.recover(0, MONTH)
    before(cancelling.CancellationWalk, "__init__", shop.expire)

    assert root.cancel(children=True)

    assert leaves.job("leaf").info().status == "cancelled"


# Effects and steps


@pytest.mark.parametrize("name", ["mail", "quote"])
def test_expired_key_parks_a_job_and_is_new_after_forget_after(shop: Shop, name: str) -> None:
    orders = shop.handler(getattr(shop, name))
    submit(orders, "a")
    shop.recover(0, DAY)

    (early,) = submit(orders, "early")
    shop.recover(0, MONTH - DAY - 1)
    with pytest.raises(EffectPrunedError):
        getattr(shop, name)(1)
    assert (status(early), len(shop.runs)) == (("parked", "error"), 1)

    shop.recover(1)
    (late,) = submit(orders, "late")
    shop.recover()
    assert (late.result(), len(shop.runs)) == (1, 2)


@pytest.mark.parametrize("name", ["mail", "quote"])
def test_job_that_went_on_after_an_expired_key_does_not_run_it_in_a_replay(shop: Shop, name: str) -> None:
    def fulfil(order: int) -> None:
        with contextlib.suppress(EffectPrunedError):
            getattr(shop, name)(order)
        shop.app.sleep("nap", 2 * MONTH)

    getattr(shop, name)(1)
    shop.recover(DAY)
    (job,) = submit(shop.handler(fulfil), "a")

    shop.recover(0, MONTH, MONTH)

    assert (job.info().status, len(shop.runs)) == ("completed", 1)


def test_job_that_met_an_expired_key_leaves_its_tombstone(shop: Shop) -> None:
    def fulfil(order: int) -> None:
        with contextlib.suppress(EffectPrunedError):
            shop.mail(order)
        shop.charge(order)

    orders = shop.handler(fulfil)
    for name in "abc":
        submit(orders, name)
        shop.recover(0, DAY)

    assert (shop.jobs(), shop.runs.count(("mail", 1))) == ([], 1)


def test_key_is_remembered_from_the_end_of_its_job(shop: Shop) -> None:
    submit(shop.handler(lambda order: shop.app.sleep("nap", shop.mail(order) * MONTH)), "a")
    shop.recover(0, MONTH, MONTH - 1)
    with pytest.raises(EffectPrunedError):
        shop.mail(1)


def test_direct_calls_expire_but_low_level_effects_do_not(shop: Shop) -> None:
    j = shop.app.journal
    j.run_effect("low", lambda: 1)
    j.step("low", lambda: 1)
    for order in (1, 2):
        shop.quote(shop.mail(order))
    shop.recover(DAY)
    assert shop.kinds() == {"effect": 2, "step": 1, "tombstones": 1}

    j.clear_effect(("mail", 1), reason="send it again")
    j.append("reminders", 1, op_id="1")
    settled = j.recover(intents=lambda _: [Intent(("mail", 2), lambda: 1, lambda: None)])

    assert (shop.mail(1), len(shop.runs), settled.reused) == (1, 5, 1)


@pytest.mark.parametrize("outcome", ["not performed", "cleared", "step failed"])
def test_key_that_certainly_did_not_run_leaves_no_tombstone(shop: Shop, outcome: str) -> None:
    call = shop.quote if outcome == "step failed" else shop.mail
    shop.failure = NotPerformed
    with pytest.raises(NotPerformed):
        call(1)
    if outcome == "cleared":
        shop.app.journal.clear_effect(("mail", 1), reason="start again")
    shop.failure = None

    shop.recover(0, DAY)

    assert (shop.kinds(), call(1)) == ({}, 1)


@pytest.mark.parametrize("caller", ["job", "direct"])
def test_uncertain_effect_is_kept_until_a_retention_after_it_is_resolved(shop: Shop, caller: str) -> None:
    shop.failure = TimeoutError
    if caller == "job":
        (job,) = submit(shop.handler(shop.mail), "a")
        shop.recover()
        job.cancel()
    else:
        with pytest.raises(EffectUnresolvedError):
            shop.mail(1)
    shop.recover(0, 2 * MONTH)
    admin = Admin(shop.app.journal)
    assert [effect.arguments for effect in admin.attention()] == [{"order": 1}]

    admin.resolve(("mail", 1), Accepted(1), **BY)
    shop.recover(DAY - 1)
    assert shop.mail(1) == 1
    shop.recover(1)
    with pytest.raises(EffectPrunedError):
        shop.mail(1)


def test_requested_resend_and_its_failure_are_kept(shop: Shop) -> None:
    shop.failure = TimeoutError
    with pytest.raises(EffectUnresolvedError):
        shop.mail(1)
    shop.failure = NotPerformed
    admin = Admin(shop.app.journal)
    admin.pause("effect", "mail", **BY)
    admin.resolve(("mail", 1), NotPerformed("lost"), resend=True, **BY)
    shop.clock.advance(MONTH)
    with pytest.MonkeyPatch.context() as patch:  # No slot is free for the resend.
        patch.setattr("journal.app.worker.services.Services.start_lookups", lambda _: False)
        shop.recover()

    admin.resume("effect", "mail", **BY)
    shop.recover(0, MONTH)

    assert (len(shop.runs), [effect.name for effect in admin.attention()]) == (2, ["mail"])


def test_failure_that_a_job_has_handled_expires(shop: Shop) -> None:
    ship = shop.app.effect(name="ship", retry=Retry(1), on_exhausted="raise")(shop.function("ship"))

    def fulfil(order: int) -> None:
        with contextlib.suppress(EffectFailedError):
            ship(order)

    shop.failure = NotPerformed
    submit(shop.handler(fulfil), "a", "b")
    shop.recover(0, MONTH)

    assert (shop.kinds(), shop.operations()) == (LAST_OPERATION, [])


def test_shared_idempotent_effect_of_a_cancelled_job_stays_retryable_until_forget_after(shop: Shop) -> None:
    own = shop.app.effect(name="own", idempotent="forever")(shop.function("own"))
    shared = shop.app.effect(name="shared", once_per=by_order, idempotent=DAY)(shop.function("shared"))
    shop.failure = TimeoutError
    jobs = [*submit(shop.handler(own, "own"), "own"), *submit(shop.handler(shared, "shared"), "shared")]
    shop.recover()
    for job in jobs:
        job.cancel()

    shop.recover(DAY)
    assert (shop.jobs(), [record.key for record in shop.app.journal.effects()]) == (["shared"], [("shared", 1)])
    shop.recover(MONTH)
    assert (shop.jobs(), list(shop.app.journal.effects())) == ([], [])


def test_known_duplicate_is_kept_until_it_is_acknowledged(shop: Shop) -> None:
    shop.mail(1)
    j = shop.app.journal
    accepted = next(row.record for row in j._store.read_log(0, 9) if getattr(row.record, "proof", None))
    assert isinstance(accepted, StoredEffectEvent)
    commit(j, records=[replace(accepted, phase=LATE, previous=0, owner=7, reason="accepted")])

    shop.recover(MONTH)
    assert Admin(j).status().duplicates == 1
    (late,) = read_pending(j._store)
    j._run(write for write in [late_outcomes.mark(late, VIA_RESOLVE)])
    shop.recover()

    assert shop.kinds() == {}


# Operations that are still needed


def test_operation_is_kept_until_a_saved_cursor_passes_it(shop: Shop) -> None:
    orders, j = shop.handler(shop.charge), shop.app.journal
    j.save_cursor("other stream", 0, stream="other")
    j.save_cursor("reader", submit(orders, "a", "b", "c")[0].info().event_position, stream="orders")
    shop.recover(0, MONTH, 0)
    assert (shop.jobs(), shop.operations()) == ([], ["b", "c"])
    submit(orders, "b")
    j.save_cursor("handler:orders", 0, stream="orders")
    shop.recover()

    j.save_cursor("reader", j.head())
    shop.recover()

    assert (shop.operations(), shop.kinds(), len(shop.runs)) == ([], LAST_OPERATION, 3)


def test_operation_with_an_unsettled_low_level_effect_is_kept(shop: Shop) -> None:
    def refuse() -> None:
        raise NotPerformed("refused")

    shop.handler()
    j = shop.app.journal
    opened, _, settled, _ = j.append_all("orders", [(name, 1) for name in ("open", "failed", "settled", "last")])
    leave_open(j, opened.effect_key("mail"))
    j.recover(opened.position, stream="orders", limit=1, intents=lambda _: [Intent("failed", refuse)])
    j.recover(settled.position - 1, stream="orders", limit=1, intents=lambda _: [Intent("settled", lambda: 1)])

    shop.recover(0, DAY)

    assert shop.operations() == ["open", "failed"]
    detail = Admin(j).effect("settled")
    assert detail is not None
    assert detail.op_id is None


def test_stream_with_expired_jobs_can_be_inspected_and_erased(shop: Shop) -> None:
    orders, admin = shop.handler(shop.charge), Admin(shop.app.journal)
    shop.app.journal.save_cursor("reader", submit(orders, "a", "b", "c")[0].info().event_position, stream="orders")
    shop.recover(0, DAY)
    shop.app.journal.delete_cursor("reader")
    shop.app.journal.save_cursor("handler:orders", 0, stream="orders")

    assert [entry.kind for entry in admin.timeline("a")] == ["pruned"]
    assert admin.status().pending == 0
    with pytest.raises(JobNotFoundError):
        admin.job("orders", "b")
    admin.erase_stream("orders", **BY)
    assert shop.operations() == []


# Batches


@pytest.mark.parametrize("weight_max", [20, 1], ids=["several jobs are too heavy", "one call is too heavy"])
def test_large_jobs_are_deleted_in_several_writes(
    open_shop: OpenShop, monkeypatch: pytest.MonkeyPatch, weight_max: int
) -> None:
    for module in (deletion, expiry):
        monkeypatch.setattr(module, "ROWS_PER_PREFIX_MAX", 3)
    for module in (deletion, scans):
        monkeypatch.setattr(module, "WEIGHT_MAX", weight_max)
    shop = open_shop()
    orders = shop.handler(lambda order: [shop.mail(10 * order + number) for number in range(7)])
    orders.submit_all((str(order), order) for order in range(3))

    shop.recover(0, DAY)

    assert shop.kinds().keys() == {"operation", "job", "tombstones"}
    assert shop.app.journal.stats().pruned == 21


def test_idle_worker_rarely_reads_kept_jobs_but_deletes_new_ones(
    open_shop: OpenShop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scans, "_PAUSE_SECONDS_PER_KEPT_ROW", 1_000)
    monkeypatch.setattr("journal.app.worker.services._RETENTION_SECONDS", 0)
    examined: list[str] = []
    is_own = expiry.Expiry._is_own

    def examine(self: Any, job: Any) -> bool:
        examined.append(job.op_id)
        return is_own(self, job)

    monkeypatch.setattr(expiry.Expiry, "_is_own", examine)
    shop = open_shop()
    orders = shop.handler()
    submit(shop.handler(lambda _: [orders.submit(1, id="kept").id, shop.app.wait_for("go")], "parent"), "parent")
    shop.recover()
    shop.clock.advance(DAY)

    with shop.app.worker():
        for name in "ab":
            orders.submit(1, id=name).result()
            shop.clock.advance(DAY)
            wait_until(lambda: shop.jobs() == ["parent", "kept"])

    assert examined == ["kept", "a", "b"]


def test_record_from_a_wrong_clock_does_not_stop_the_deletion_of_later_ones(shop: Shop, path: Any) -> None:
    with journal.open(path, clock=lambda: shop.clock() * 2) as j:
        j.append("other", 1, op_id="1")
    Admin(shop.app.journal).pause("effect", "mail", **BY)
    Admin(shop.app.journal).resume("effect", "mail", **BY)
    shop.recover(DAY)
    assert shop.kinds() == {"operation": 1}


@pytest.mark.lmdb
@pytest.mark.no_mirror(reason="it damages the data file")
def test_corrupt_job_is_reported_and_kept(shop: Shop, path: Path) -> None:
    job, *_ = submit(shop.handler(shop.charge), "corrupt", "b", "c")
    shop.recover()
    key = log_key(next(entry.position for entry in shop.app.journal.log() if entry.fields.get("phase") == "intent"))
    shop.app.close()
    original = read_rows(path)[key]
    write_rows(path, {key: original[::-1]})

    with pytest.raises(CorruptRecordError):
        shop.recover(DAY)

    assert job.id in shop.jobs()
    shop.app.close()
    write_rows(path, {key: original})


def test_full_journal_is_reported_if_no_job_can_be_deleted(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise JournalFullError("journal", "no space")

    submit(shop.handler(), "a")
    shop.recover()
    monkeypatch.setattr(deletion.Deletion, "_has_new_rows", fail)
    with pytest.raises(JournalFullError):
        shop.recover(DAY)


@pytest.mark.slow
@pytest.mark.lmdb
def test_full_journal_frees_space(open_shop: OpenShop) -> None:
    shop = open_shop(map_size=2**21, max_size=2**21)
    orders = shop.handler(shop.charge)
    orders.submit_all((str(order), order) for order in range(300))
    shop.recover()
    with contextlib.suppress(JournalFullError):
        for number in range(2_000):
            shop.app.journal.append("other", "x" * 1_000, op_id=str(number))
    with pytest.raises(JournalFullError):
        submit(orders, "new")

    shop.recover(DAY)

    assert shop.jobs() == []
    submit(orders, "new")


@pytest.mark.lmdb
@pytest.mark.parametrize("how", ["backup", "reindex"])
def test_copy_keeps_the_tombstones(shop: Shop, tmp_path: Path, how: str) -> None:
    orders = shop.handler(lambda order: shop.mail(shop.charge(order)))
    submit(orders, "a", "b")
    shop.recover(0, DAY)
    with contextlib.ExitStack() as stack:
        if how == "backup":
            shop.app.journal.backup(tmp_path / "copy")
            stack.enter_context(shop.app.override(tmp_path / "copy")).journal.confirm_restored(without_logs=True)
        else:
            shop.app.journal.reindex()

        submit(orders, "a", "b")
        shop.recover()

        with pytest.raises(EffectPrunedError):
            shop.mail(1)
        assert len(shop.runs) == 3
        shop.recover(MONTH)
        assert (shop.kinds(), list(shop.app.journal.verify())) == (LAST_OPERATION, [])


def test_deletion_is_logged(open_shop: OpenShop) -> None:
    shop = open_shop(logger=(logger := RecordingLogger()))
    submit(shop.handler(), "a", "b")
    shop.recover(0, DAY)
    assert [line.event for line in logger.lines[-2:]] == ["job_expired", "tombstones_recorded"]


# Races


@pytest.mark.parametrize("reads", range(6))
def test_two_workers_expire_the_same_jobs(shop: Shop, before: Callable[..., None], reads: int) -> None:
    submit(shop.handler(shop.mail), "a", "b")
    shop.recover()
    before(deletion.Deletion, "read", shop.expire, skip=reads)

    shop.recover(DAY)

    assert shop.kinds() == {**LAST_OPERATION, "tombstones": 1}


def test_record_that_is_deleted_between_two_reads_is_skipped(shop: Shop, before: Callable[..., None]) -> None:
    submit(shop.handler(shop.mail), "a", "b")
    shop.recover()
    before(deletion.Deletion, "read_log", shop.expire, skip=2)

    shop.recover(DAY)

    assert shop.kinds() == {**LAST_OPERATION, "tombstones": 1}


@pytest.mark.parametrize("ids", ["a", "ab"])
def test_job_that_a_worker_has_just_read_does_not_run_after_its_deletion(
    open_shop: OpenShop, before: Callable[..., None], ids: str
) -> None:
    slow, fast = open_shop(), open_shop()
    fast.handler(fast.charge)
    submit(slow.handler(slow.charge), *ids)
    before(intake, "first_write", lambda: fast.recover(0, MONTH))

    slow.recover()

    assert (len(fast.runs), slow.runs, slow.jobs()) == (len(ids), [], [])


@pytest.mark.parametrize("use", ["watch", "key"])
def test_job_that_is_needed_just_before_its_deletion_is_kept(
    open_shop: OpenShop, before: Callable[..., None], use: str
) -> None:
    shop, other = open_shop(), open_shop(retention=None, forget_after=None)
    orders = other.handler(other.mail)
    submit(shop.handler(shop.mail), "a", "b")
    shop.recover()

    def follow(_: int) -> Any:
        result = orders.job("a").result() if use == "watch" else other.mail(1)
        return [result, other.app.wait_for("go")][0]

    def start() -> None:
        handler = other.handler(follow, "follow")
        submit(handler, "a")
        other.recover()

    before(deletion.Deletion, "finish", start)
    shop.expire(DAY)
    admin = Admin(other.app.journal)
    admin.deliver("follow", "a", "go", None, **BY)
    other.recover()

    assert admin.job("follow", "a").job.result == 1


def test_job_that_a_known_handler_awaits_just_before_its_deletion_is_kept(
    open_shop: OpenShop, before: Callable[..., None]
) -> None:
    shop, other = open_shop(), open_shop(retention=None, forget_after=None)
    orders = other.handler()

    @other.app.handler
    def follow(_: int) -> None:
        orders.job("a").result()
        other.app.wait_for("go")

    def start() -> None:
        follow.submit(1, id="follow")
        other.recover()

    submit(shop.handler(), "a", "b")
    other.recover()
    before(deletion.Deletion, "finish", start)

    shop.expire(DAY)

    assert orders.job("a").result(0) == 1


def test_job_that_is_deleted_as_a_wait_for_it_begins_counts_as_finished(
    open_shop: OpenShop, before: Callable[..., None]
) -> None:
    shop, other = open_shop(), open_shop(retention=None, forget_after=None)
    orders = other.handler()
    submit(shop.handler(), "a", "b")
    shop.recover()
    (job,) = submit(other.handler(lambda _: len(other.app.wait_all("all", [orders.job("a")])), "follow"), "follow")
    before(recording.Recorder, "record_all", lambda: shop.expire(DAY))

    other.recover()

    assert job.result(0) == 1


@pytest.mark.parametrize("use", ["result", "mail", "quote"])
def test_job_is_parked_if_what_it_has_just_read_is_deleted(
    open_shop: OpenShop, before: Callable[..., None], use: str
) -> None:
    shop, other = open_shop(), open_shop(retention=None, forget_after=None)
    orders = other.handler()
    submit(shop.handler(lambda order: shop.quote(shop.mail(order))), "a", "b")
    shop.recover()
    function = getattr(other, use, lambda _: orders.job("a").result())
    (job,) = submit(other.handler(function, "follow"), "follow")
    before(recording.Recorder, "record_all", lambda: shop.expire(DAY))

    other.recover()

    assert (status(job), other.runs) == (("parked", "error"), [])


def test_direct_call_continues_if_its_earlier_failure_expires_meanwhile(
    open_shop: OpenShop, before: Callable[..., None]
) -> None:
    shop, other = open_shop(), open_shop()
    shop.failure = NotPerformed
    with pytest.raises(NotPerformed):
        shop.mail(1)
    shop.recover()
    before(recording.Recorder, "build", lambda: shop.expire(DAY), skip=1)

    assert other.mail(1) == 1


def test_job_that_is_deleted_during_a_read_does_not_look_new(shop: Shop, before: Callable[..., None]) -> None:
    job, _ = submit(shop.handler(), "a", "b")
    shop.recover()
    before(reading, "job_key", lambda: shop.expire(DAY))

    with pytest.raises(JobNotFoundError):
        job.info()


@pytest.mark.parametrize("reader", ["job_detail", "erase_stream", "read"])
def test_operation_that_is_deleted_during_a_read_is_not_corrupt(
    shop: Shop, before: Callable[..., None], reader: str
) -> None:
    submit(shop.handler(), "a", "b")
    shop.recover()
    j, admin = shop.app.journal, Admin(shop.app.journal)
    admin.erase("orders", "a", **BY)
    before(QueryReader if j._store.is_remote else j._store, "read_log", lambda: shop.expire(DAY))

    if reader == "job_detail":
        with pytest.raises(JobNotFoundError):
            admin.job("orders", "a")
    elif reader == "erase_stream":
        admin.erase_stream("orders", **BY)
    assert "a" not in shop.operations()


# Options


@pytest.mark.parametrize(
    "options, error",
    [
        ({"forget_after": DAY}, ValueError),
        ({"retention": DAY, "forget_after": DAY - 1}, ValueError),
        ({"retention": -1}, ValueError),
        ({"retention": DAY, "forget_after": "never"}, TypeError),
    ],
)
def test_invalid_periods_are_rejected(tmp_path: Path, options: dict[str, Any], error: type[Exception]) -> None:
    with pytest.raises(error, match=list(options)[-1]):
        App(tmp_path, **options)


def test_idempotency_window_must_be_shorter_than_forget_after(tmp_path: Path) -> None:
    app = App(tmp_path, retention=0, forget_after=timedelta(days=1))
    app.effect(name="shorter", idempotent=DAY - 1)(by_order)
    app.effect(name="no window", idempotent="forever")(by_order)
    with pytest.raises(ValueError, match="increase forget_after"):
        app.effect(name="equal", idempotent=DAY)(by_order)
