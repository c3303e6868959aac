"""Restores, silent workers, unreachable servers and jobs that kill their processes."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from journal import App, Committed, EffectUnresolvedError, Intent, NotPerformed, Retry, Uncertain
from journal._store import OwnerStatus
from journal.app._engine.running.recording import JobRecorder
from journal.app.worker.services import Services
from journal.errors import EffectConflictError, EffectInFlightError, JournalBusyError
from journal.testing import ManualClock, fast_forward
from tests.support.apps import Crash
from tests.support.keys import key_in_job
from tests.support.postgres import free_port
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, Site, add_handler, record_of, retire_owner, status
from tests.support.stubs import RecordingLogger, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until


def restore(site: Site, backup: Path) -> None:
    """Continue on a backup, which has the same state as a standby after an asynchronous failover."""
    site.app.close()
    site.app._location = site.location = backup


@pytest.mark.lmdb
@pytest.mark.parametrize("idempotent", [False, "forever"])
def test_job_and_its_child_look_up_the_effects_that_a_restore_has_lost(
    site: Site, app: App, tmp_path: Path, idempotent: Any
) -> None:
    reserve = site.effect("reserve", idempotent="forever")
    charge = app.effect(name="charge", idempotent=idempotent)(lambda order: site.done.append(order))
    charge.reconcile(lambda order: "found" if order in site.done else None)
    child = add_handler(app, "child", lambda order: charge(order))
    job = add_handler(app, "fulfil", lambda _: [reserve(), charge(1), child.submit(2, id="c").id]).submit(1, id="a")
    app.journal.backup(tmp_path / "backup")
    site.run()

    restore(site, tmp_path / "backup")
    site.run()
    assert status(job) == ("waiting", "restored")
    app.journal.confirm_restored(without_logs=True)
    site.run()
    assert site.done == ["reserve", 1, 2, "reserve"]
    assert child.job("c").result(0) == "found"


@pytest.mark.lmdb
def test_job_that_an_intent_submits_looks_up_the_effects_that_a_restore_has_lost(
    site: Site, app: App, tmp_path: Path
) -> None:
    mail = app.effect(name="mail")(lambda order: site.done.append(order))
    mail.reconcile(lambda order: "found" if order in site.done else None)
    confirm = add_handler(app, "confirm", lambda order: mail(order))

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("submit"), run=lambda: confirm.submit(event.op_id, id=event.op_id).id)]

    app.journal.append("orders", {}, op_id="7")
    app.journal.backup(tmp_path / "backup")
    app.journal.recover(intents=intents)
    site.run()

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True)
    app.journal.recover(intents=intents)
    site.run()
    assert site.done == ["7"]
    assert confirm.job("7").result(0) == "found"


def test_forgotten_id_that_a_late_consumer_submits_runs_its_child_again() -> None:
    clock = ManualClock()
    mails: list[str] = []
    with contextlib.closing(App(":memory:", retention=100, forget_after=100, clock=clock)) as app:
        mail = app.effect(name="mail")(lambda user: mails.append(user))
        remind = add_handler(app, "remind", lambda user: mail(user))
        welcome = add_handler(app, "welcome", lambda user: remind.submit(user, id=user, delay=50).id)
        app.journal.append("users", {}, op_id="ann")
        welcome.submit("ann", id="ann")
        fast_forward(app, clock, until=120)  # The parent's ID is forgotten, but not the child's.

        app.journal.recover(intents=lambda _: [Intent("submit", run=lambda: welcome.submit("ann", id="ann").id)])
        fast_forward(app, clock)

    assert mails == ["ann", "ann"]


@pytest.mark.lmdb
def test_lost_tick_and_its_child_look_up_their_effects_after_the_confirmation(
    site: Site, app: App, tmp_path: Path
) -> None:
    find = Stub("found", "found")
    charge = site.effect("charge")
    charge.reconcile(lambda: find())
    child = add_handler(app, "child", lambda _: charge())
    app.schedule(3600, name="bill")(lambda at: [charge(), child.submit(1, id=str(at)).id])
    site.recover()
    app.journal.backup(tmp_path / "backup")
    site.run(until=3600)

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True, look_up_for=0)
    site.run(until=60)
    assert (len(site.done), find.count) == (2, 2)
    site.run(until=3600)
    assert (len(site.done), find.count) == (4, 2)


@pytest.mark.lmdb
@pytest.mark.parametrize("answer", [None, NotPerformed()])
@pytest.mark.parametrize("before", ["nothing", "failure", "open"])
def test_negative_answer_counts_from_the_grace_period_after_the_restore(
    site: Site, app: App, tmp_path: Path, answer: Any, before: str
) -> None:
    errors: dict[str, list[Exception]] = {"nothing": [], "failure": [NotPerformed()], "open": [TimeoutError()]}
    send = Stub(*errors[before], "sent")
    find = Stub(answer)
    charge = app.effect(name="charge", grace=60)(lambda: send())
    charge.reconcile(lambda: find())
    fulfil = add_handler(app, "fulfil", lambda _: charge())
    job = fulfil.submit(1, id="a")
    if before != "nothing":
        site.recover()
    site.clock.advance(1_000)
    app.journal.backup(tmp_path / "backup")
    runs = send.count

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True, look_up_for=0)
    site.recover(after=59)
    assert (status(job), send.count, find.count) == (("waiting", "grace"), runs, 1)
    site.recover(after=1)
    assert status(job) == (("parked", "uncertain") if (before, answer) == ("open", None) else COMPLETED)

    lookups = find.count
    later = fulfil.submit(1, id="later")
    site.recover()
    assert (status(later), find.count) == (COMPLETED, lookups)


@pytest.mark.lmdb
def test_failing_lookup_after_a_restore_never_lets_the_effect_run(site: Site, app: App, tmp_path: Path) -> None:
    charge = site.effect("charge", retry=Retry(attempts=2), on_exhausted="raise")
    charge.reconcile(lambda: 1 / 0)
    job = add_handler(app, "fulfil", lambda _: charge()).submit(1, id="a")
    app.journal.backup(tmp_path / "backup")

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True)
    site.run()
    assert (status(job), site.done) == (("parked", "retries-exhausted"), [])


@pytest.mark.lmdb
def test_effect_runs_if_its_lookup_after_a_restore_fails_only_once(site: Site, app: App, tmp_path: Path) -> None:
    charge, find = site.effect("charge"), Stub(ConnectionError(), None)
    charge.reconcile(lambda: find())
    job = add_handler(app, "fulfil", lambda _: charge()).submit(1, id="a")
    app.journal.backup(tmp_path / "backup")

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["charge"])


@pytest.mark.lmdb
def test_effect_that_was_only_looked_up_after_a_restore_does_not_run_on_another_path(
    site: Site, app: App, tmp_path: Path
) -> None:
    reserve, has_stock = site.effect("reserve", idempotent="forever"), Stub(True, False)
    charge = site.effect("charge", grace=0, limit=app.limit("provider", rate=(1, 60)))
    charge.reconcile(lambda: None)

    @app.handler
    def fulfil(order: int) -> None:
        if has_stock():
            reserve()
        charge()

    job = fulfil.submit(1, id="a")
    app.journal.backup(tmp_path / "backup")
    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True)
    site.recover()
    assert status(job) == ("waiting", "limit")  # The lookup has used up the rate.

    site.run()
    assert (status(job), site.done) == (("parked", "diverged"), ["reserve"])


@pytest.mark.lmdb
@pytest.mark.parametrize("caller", ["job", "application"])
def test_open_effect_is_not_repeated_while_an_attempt_that_a_restore_has_lost_can_arrive(
    site: Site, app: App, tmp_path: Path, caller: str
) -> None:
    send = Stub(TimeoutError(), "sent")
    charge = app.effect(name="charge", once_per=lambda order: order, grace=60)(lambda order: send())
    find = Stub(NotPerformed())
    charge.reconcile(lambda: find())
    fulfil = add_handler(app, "fulfil", lambda order: charge(order))

    def call() -> None:
        if caller == "job":
            fulfil.submit(1, id="a")
        else:
            with contextlib.suppress(EffectUnresolvedError):
                charge(1)
        site.recover()

    call()
    site.clock.advance(1_000)
    app.journal.backup(tmp_path / "backup")

    restore(site, tmp_path / "backup")
    app.journal.confirm_restored(without_logs=True)
    for _ in range(2):
        call()
        site.clock.advance(59 / 2)
    call()
    assert send.count == 1
    site.clock.advance(60)
    call()
    assert send.count == 2


@contextlib.contextmanager
def cut_off(cluster: Site, lookup: Any = None, result: Any = "first", **options: Any) -> Iterator[Any]:
    """Within the block, a worker is silent during an effect, and `cluster.app` is another. It then succeeds."""
    provider = BlockingStub(result)
    send = Stub(provider, "second")

    def release() -> Any:
        app = cluster.start()
        charge = app.effect(name="charge", **{"grace": 0, **options})(lambda: send())
        if lookup is not None:
            charge.reconcile(lambda: lookup())
        return add_handler(app, "fulfil", lambda _: [charge(), app.sleep("later", 3600)][0])

    release().submit(1, id="a")
    silent = BackgroundCall(cluster.app.recover)
    provider.wait_until_entered()
    owner = cluster.app.journal._store.owner
    job = release().job("a")
    store: Any = cluster.app.journal._store
    real_statuses = store.owner_statuses
    store.owner_statuses = lambda wanted: (
        real_statuses(wanted) | dict.fromkeys({owner} & {*wanted}, OwnerStatus(1, True, "far"))
    )
    try:
        yield job
    finally:
        del store.owner_statuses
        provider.open()
        cluster.app, new = cluster.apps[-2], cluster.app
        cluster.admin.pause("handler", "fulfil", **BY)  # Leave the job to the other worker.
        silent.result()
        cluster.app = new
        cluster.admin.resume("handler", "fulfil", **BY)


def charge_key(cluster: Site) -> Any:
    return key_in_job(cluster.app.journal, "fulfil", "a", "charge")


def test_late_success_settles_an_uncertain_effect_and_wakes_its_job(cluster: Site) -> None:
    with cut_off(cluster) as job:
        cluster.recover()
        assert status(job) == ("parked", "uncertain")
    cluster.run()
    assert (job.result(0), cluster.admin.status().needs_operator) == ("first", False)


def test_late_failure_settles_an_uncertain_effect_and_wakes_its_job(cluster: Site) -> None:
    with cut_off(cluster, result=NotPerformed()) as job:
        cluster.recover()
        assert status(job) == ("parked", "uncertain")
    cluster.run()
    assert (job.result(0), cluster.admin.status().needs_operator) == ("second", False)


def test_late_failure_that_arrives_just_before_its_job_is_parked_wakes_it(cluster: Site) -> None:
    slow_logger = BlockingStub()
    cluster.logger.on_line = lambda line: slow_logger() if line.event == "effect_uncertain" else None
    with cut_off(cluster, result=NotPerformed()) as job:
        parking = BackgroundCall(cluster.app.recover)
        slow_logger.wait_until_entered()
    slow_logger.open()
    parking.result()
    cluster.run()
    assert status(job) == COMPLETED


def test_late_failure_leaves_an_effect_to_the_operator_if_its_job_went_on(cluster: Site) -> None:
    with cut_off(cluster, result=NotPerformed(), on_uncertain="continue") as job:
        cluster.recover()
    cluster.run()
    assert (job.result(0), cluster.admin.status().uncertain) == (None, 1)


def test_late_failure_does_not_override_an_operator(cluster: Site) -> None:
    with cut_off(cluster, result=NotPerformed()) as job:
        cluster.recover()
        cluster.admin.resolve(charge_key(cluster), Uncertain(), **BY)
        cluster.recover()
    cluster.run()
    assert status(job) == ("parked", "uncertain")


@pytest.mark.lmdb
def test_intent_is_withdrawn_if_a_failover_is_noticed_just_after_its_commit(site: Site, app: App, races: Races) -> None:
    mail = site.effect("mail")
    job = add_handler(app, "fulfil", lambda _: mail()).submit(1, id="a")
    races.before(JobRecorder, "note_result", lambda: setattr(app.journal._store, "restored_at", 1))
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_job_that_went_on_keeps_the_outcome_that_it_saw(cluster: Site) -> None:
    with cut_off(cluster, on_uncertain="continue") as job:
        cluster.recover()
    cluster.run()
    assert (job.result(0), record_of(cluster.app, charge_key(cluster)).proof) == (None, "first")


def test_late_success_does_not_override_an_operator(cluster: Site) -> None:
    with cut_off(cluster) as job:
        cluster.recover()
        cluster.admin.resolve(charge_key(cluster), Uncertain(), **BY)
    cluster.run()
    assert status(job) == ("parked", "uncertain")
    with pytest.raises(EffectConflictError, match="an attempt succeeded"):
        position = record_of(cluster.app, charge_key(cluster)).position
        cluster.app.journal.resolve(charge_key(cluster), NotPerformed(), expected_position=position, reason="a guess")


def test_late_success_prevents_a_retry_that_has_not_started(cluster: Site) -> None:
    with cut_off(cluster, Stub(NotPerformed()), run_timeout=10) as job:
        cluster.admin.pause("effect", "charge", **BY)
        cluster.recover(after=11)
        assert record_of(cluster.app, charge_key(cluster)).phase == "failed"
    cluster.admin.resume("effect", "charge", **BY)
    cluster.run()
    assert job.result(0) == "first"


def test_late_success_settles_an_effect_whose_worker_was_taken_for_dead(cluster: Site) -> None:
    with cut_off(cluster, Stub(None), grace=60) as job:
        store: Any = cluster.app.journal._store
        store.owner_statuses = dict.fromkeys
        cluster.recover()
        assert status(job) == ("waiting", "grace")
    cluster.run()
    assert job.result(0) == "first"


def test_job_applies_a_late_success_that_no_worker_has_seen(cluster: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Services, "apply_late_outcomes", lambda _: False)
    with cut_off(cluster, Stub(NotPerformed()), run_timeout=10) as job:
        cluster.admin.pause("effect", "charge", **BY)
        cluster.recover(after=11)
    assert cluster.admin.duplicates() == []
    cluster.admin.resume("effect", "charge", **BY)
    cluster.run()
    assert job.result(0) == "first"


def test_late_success_whose_result_cannot_be_stored_leaves_the_job_parked(cluster: Site) -> None:
    with cut_off(cluster, result=object()) as job:
        cluster.recover()
    cluster.run()
    assert status(job) == ("parked", "uncertain")


@pytest.mark.parametrize("idempotent,duplicates", [(False, 1), ("forever", 0)])
def test_late_success_of_an_effect_that_ran_again_is_a_known_duplicate(
    cluster: Site, idempotent: Any, duplicates: int
) -> None:
    with cut_off(cluster, Stub(NotPerformed()), run_timeout=10, idempotent=idempotent) as job:
        cluster.recover(after=11)
    cluster.run()
    current = cluster.admin.status()
    assert (job.result(0), current.duplicates, current.needs_operator) == ("second", duplicates, bool(duplicates))


def test_late_failure_of_an_effect_that_ran_again_is_no_duplicate(cluster: Site) -> None:
    with cut_off(cluster, Stub(NotPerformed()), result=NotPerformed(), run_timeout=10) as job:
        cluster.recover(after=11)
    assert cluster.admin.duplicates() == []
    cluster.run()
    assert job.result(0) == "second"


@pytest.mark.parametrize("run_timeout", [None, 10])
def test_attempt_of_a_silent_worker_cannot_be_declared_not_performed(cluster: Site, run_timeout: Any) -> None:
    with cut_off(cluster, run_timeout=run_timeout):
        with pytest.raises(EffectInFlightError, match="journal store owners retire"):
            cluster.admin.resolve(charge_key(cluster), NotPerformed(), **BY)
        if run_timeout:
            cluster.clock.advance(run_timeout)
            cluster.admin.resolve(charge_key(cluster), NotPerformed(), **BY)


def test_uncertain_effect_of_a_silent_worker_cannot_be_declared_not_performed(cluster: Site) -> None:
    with cut_off(cluster):
        cluster.recover()
        with pytest.raises(EffectInFlightError, match="journal store owners retire"):
            cluster.admin.resolve(charge_key(cluster), NotPerformed(), **BY)
        reconnected = mock.patch.object(cluster.app.journal._store, "owner_status", Stub(OwnerStatus(1)))
        with reconnected, pytest.raises(EffectInFlightError, match="is in flight"):
            cluster.admin.resolve(charge_key(cluster), NotPerformed(), **BY)


def test_only_the_jobs_of_the_dead_worker_are_taken_over(cluster: Site) -> None:
    body = BlockingStub()
    with contextlib.ExitStack() as stack:
        for name in ("dead", "alive"):
            app = cluster.start()
            job = add_handler(app, "work", lambda _: body()).submit(1, id=name)
            stack.enter_context(app.worker())
            wait_until(lambda: job.info().status == "running")
        stack.callback(body.open)
        work = add_handler(cluster.start(), "work", lambda _: "taken over")
        retire_owner(cluster.apps[1], by=cluster.app)
        cluster.recover()
        assert (work.job("dead").result(0), status(work.job("alive"))) == ("taken over", ("running", None))


def test_status_reports_the_jobs_of_a_dead_worker_that_no_worker_takes_over(cluster: Site) -> None:
    body, dead = BlockingStub(), cluster.app
    add_handler(dead, "work", lambda _: body()).submit(1, id="a")
    cluster.start()

    def report() -> Any:
        current = cluster.admin.status()
        reasons = {cluster.admin.jobs().jobs[0].reason, cluster.admin.job("work", "a").job.reason}
        return current.abandoned, current.needs_operator, reasons

    with dead.worker():
        try:
            body.wait_until_entered()
            assert report() == (0, False, {None})
            retire_owner(dead, by=cluster.app)
            assert report() == (1, True, {"abandoned"})
        finally:
            body.open()


def test_worker_waits_for_a_server_that_cannot_be_reached(postgres_url: str) -> None:
    logger = RecordingLogger()
    app = App(f"postgresql://postgres@127.0.0.1:{free_port()}/shop", logger=logger, wait_timeout=0)
    work = add_handler(app, "work", lambda _: "done")

    async def serve() -> Any:
        async with app.lifespan():
            assert logger.named("worker_failed")
            app._location = postgres_url
            return await (await work.submit_async(1, id="a")).result_async(TIMEOUT_SECONDS)

    with contextlib.closing(app):
        assert asyncio.run(serve()) == "done"


def test_worker_fails_at_once_with_a_wrong_password(postgres_server: str) -> None:
    app = App(postgres_server.replace("postgres@", "nobody:wrong@"))
    with pytest.raises(PermissionError), app.worker():
        pass


def kill(site: Site, times: int) -> None:
    """Let the jobs that are due die, with all of them in progress."""
    for _ in range(times):
        with pytest.raises(Crash):
            site.recover()


def test_suspects_run_one_at_a_time_beside_other_jobs(site: Site) -> None:
    app = site.deploy(concurrency=3)
    together, suspect = threading.Barrier(2), BlockingStub()
    is_healthy = threading.Event()

    @app.handler
    def work(name: str) -> None:
        if not is_healthy.is_set():
            together.wait(TIMEOUT_SECONDS)
            raise Crash
        if name != "new":
            suspect()

    jobs = work.submit_all([("a", "a"), ("b", "b")])
    while min(len(site.logger.named("job_started")), 4) < 4:
        kill(site, 1)
    is_healthy.set()
    with app.worker():
        try:
            suspect.wait_until_entered()
            work.submit("new", id="new").result(TIMEOUT_SECONDS)
            assert sorted(job.info().status for job in jobs) == ["pending", "running"]
        finally:
            suspect.open()
        for job in jobs:
            job.result(TIMEOUT_SECONDS)


def test_job_that_runs_alone_does_not_stop_other_workers(site: Site, app: App) -> None:
    alone = BlockingStub()
    body = Stub(*[Crash()] * 6, alone)
    work = add_handler(app, "work", lambda name: None if name == "new" else body())
    jobs = work.submit_all([("a", "a"), ("b", "b")])
    kill(site, 6)
    with app.worker(concurrency=4), app.worker(concurrency=4):
        try:
            alone.wait_until_entered()
            work.submit("new", id="new").result(TIMEOUT_SECONDS)
            assert alone.count == 1
        finally:
            alone.open()
        for job in jobs:
            job.result(TIMEOUT_SECONDS)


def test_outcome_is_recorded_although_the_release_in_its_commit_fails(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = app.journal._store.commit

    def refuse_the_release(take: Any, deadline: float) -> None:
        outcome, release = take()
        release.result = JournalBusyError("journal", 1)
        commit(lambda: [outcome], deadline)

    @app.effect(limit=app.limit("one", concurrency=1))
    def send(order: int) -> int:
        if order == 1:
            commits = Stub(refuse_the_release, JournalBusyError("journal", 1), commit)
            monkeypatch.setattr(app.journal._store, "commit", commits)
        site.done.append(order)
        return order

    jobs = add_handler(app, "work", lambda order: send(order)).submit_all([("1", 1), ("2", 2)])
    site.run()
    assert [job.result(0) for job in jobs] == site.done == [1, 2]


@pytest.mark.parametrize("error", [JournalBusyError("journal", 1), Crash()])
def test_slot_that_could_not_be_released_is_freed_later(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, error: Any
) -> None:
    store = app.journal._store

    def break_the_release(order: int) -> None:
        if order == 1 and not site.done:
            monkeypatch.setattr(store, "commit", Stub(store.commit, error, store.commit))
        site.done.append(order)

    send = app.step(name="send", limit=app.limit("one", concurrency=1))(break_the_release)
    add_handler(app, "work", lambda order: send(order)).submit_all([("1", 1), ("2", 2)])
    with contextlib.suppress(Crash):
        site.recover()
    site.run()
    assert site.done == [1, 2]


@pytest.mark.parametrize("options", [{}, {"ordered_by": str}])
@pytest.mark.lmdb
def test_worker_finds_a_job_after_a_failed_read_although_nothing_else_is_written(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch, options: Any
) -> None:
    job = add_handler(app, "work", lambda _: "done", **options).submit(1, id="a")
    store = app.journal._store
    reads = Stub(JournalBusyError("journal", 1), store.read_operations)
    monkeypatch.setattr(store, "read_operations", reads)
    with app.worker():
        assert job.result(TIMEOUT_SECONDS) == "done"
    assert site.logger.named("worker_failed")
