"""Jobs and workers while the mirror is unavailable."""

import asyncio
import contextlib
import errno
import threading
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

import journal
from journal import App, EffectUnresolvedError, Retry
from journal._support import files
from journal.admin import Admin
from journal.app.worker.services import SWEEP_SECONDS
from journal.errors import JournalUnavailableError
from journal.testing import ManualClock
from tests.support.journals import phases
from tests.support.service import add_handler, status
from tests.support.stubs import LogLine, RecordingLogger, Stub
from tests.support.threads import TIMEOUT_SECONDS, wait_until
from tests.support.volumes import Volume

pytestmark = [pytest.mark.lmdb, pytest.mark.not_on("win32", reason="a directory with open files cannot be renamed")]
ONCE = Retry(attempts=1)


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._runtime.handle._RETRY_SECONDS", 0.01)
    monkeypatch.setattr("journal._core.consumers.loop._OUTAGE_SECONDS", 0.01)


@pytest.fixture
def mirror(tmp_path: Path) -> Volume:
    return Volume(tmp_path / "mirror")


@pytest.fixture
def logger() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(path: Path, mirror: Volume, logger: RecordingLogger, clock: ManualClock) -> Iterator[App]:
    with contextlib.closing(
        App(path, mirror=mirror.path, create=True, logger=logger, clock=clock, concurrency=1)
    ) as app:
        yield app


@pytest.mark.slow
@pytest.mark.parametrize("is_async", [False, True])
def test_job_with_one_attempt_outlasts_an_outage(
    app: App, mirror: Volume, logger: RecordingLogger, clock: ManualClock, is_async: bool
) -> None:
    charged = []

    @app.effect(retry=ONCE, limit=app.limit("bank", concurrency=1))
    def charge(order: int) -> int:
        charged.append(order)
        if order == 1:
            mirror.unmount()
        return order

    def fulfil(order: int) -> int:
        return charge(order)

    async def fulfil_async(order: int) -> int:
        return await asyncio.to_thread(charge, order)

    handler = add_handler(app, "fulfil", fulfil_async if is_async else fulfil, retry=ONCE)
    jobs = handler.submit_all([("1", 1), ("2", 2)])
    with app.worker():
        wait_until(lambda: logger.named("effect_unresolved") and logger.named("worker_failed"))
        mirror.mount()
        wait_until(lambda: status(jobs[0]) == ("waiting", "storage-error"))
        clock.advance(5)

        assert [job.result(TIMEOUT_SECONDS) for job in jobs] == [1, 2]
    assert charged == [1, 2]


def test_recover_raises_during_an_outage_and_continues_afterwards(app: App, mirror: Volume) -> None:
    send = Stub(mirror.unmount)
    mail = app.effect(name="mail", retry=ONCE)(lambda _: send())
    job = add_handler(app, "fulfil", lambda _: mail(1), retry=ONCE).submit(1, id="1")

    for _ in range(3):
        with pytest.raises(JournalUnavailableError):
            app.recover()
    mirror.mount()
    app.recover()

    assert (job.info().status, send.count) == ("completed", 1)


def test_intent_that_the_mirror_cannot_withdraw_does_not_use_the_last_attempt(app: App) -> None:
    """The disk fails while it flushes the intent, which it still has when it returns."""
    send = Stub("m-1")
    mail = app.effect(name="mail", retry=ONCE)(lambda _: send())

    disk = pytest.MonkeyPatch()

    def fail_from_now_on(_: int) -> None:
        error = OSError(errno.EIO, "Input/output error")
        disk.setattr(files, "write_all", Stub(error))
        raise error

    prepare = Stub(lambda: disk.setattr(files, "flush_data", fail_from_now_on), None)
    job = add_handler(app, "fulfil", lambda order: prepare() or mail(order), retry=ONCE).submit(1, id="1")
    try:
        with pytest.raises(JournalUnavailableError):
            app.recover()
    finally:
        disk.undo()
    app.recover()

    (record,) = app.journal.effects()
    assert phases(app.journal, record.key) == ["intent", "failed", "intent", "accepted"]
    assert (job.result(0), send.count) == ("m-1", 1)


def test_idle_app_frees_the_slot_of_a_direct_call_when_the_mirror_returns(app: App, mirror: Volume) -> None:
    @app.step(once_per=lambda order: order, limit=app.limit("bank", concurrency=1))
    def quote(order: int) -> None:
        mirror.unmount()

    with pytest.raises(JournalUnavailableError):
        quote(1)
    admin = Admin(app.journal)
    assert [limit.running for limit in admin.status().limits] == [1]
    mirror.mount()

    wait_until(lambda: not any(limit.running for limit in admin.status().limits))


@pytest.mark.slow
def test_worker_that_starts_during_an_outage_waits_for_the_mirror(app: App, mirror: Volume) -> None:
    job = add_handler(app, "double", lambda number: 2 * number).submit(2, id="1")
    app.close()
    mirror.unmount()

    with app.worker():
        mirror.mount()
        assert job.result(TIMEOUT_SECONDS) == 4


@pytest.mark.slow
def test_lookup_whose_answer_cannot_be_stored_is_repeated_after_a_pause_and_not_counted(
    app: App, mirror: Volume, logger: RecordingLogger, clock: ManualClock
) -> None:
    asked_at = []

    @app.effect(once_per=lambda order: order, retry=ONCE)
    def charge(order: int) -> str:
        raise TimeoutError

    @charge.reconcile
    def find_charge(order: int) -> str:
        asked_at.append(time.monotonic())
        if len(asked_at) == 3:
            logger.on_line = partial(mount_after_failure, threading.get_ident())
        return "ch-1"

    def mount_after_failure(thread: int, line: LogLine) -> None:
        if (line.event, line.thread) == ("mirror_failed", thread):
            mirror.mount()

    with pytest.raises(EffectUnresolvedError):
        charge(1)
    clock.advance(3600)
    mirror.unmount()
    started_at = time.monotonic()

    with app.worker():
        wait_until(lambda: not app.journal.unfinished())

    assert asked_at[2] - started_at >= SWEEP_SECONDS  # A slow machine only makes this longer.


@pytest.mark.parametrize("name", ["test.journal", ":memory:"])
def test_override_drops_the_mirror_until_its_block_ends(app: App, mirror: Volume, tmp_path: Path, name: str) -> None:
    with app.override(name if name == ":memory:" else tmp_path / name):
        app.journal.append("orders", {}, op_id="test")
    assert list(mirror.path.iterdir()) == []

    app.journal.append("orders", {}, op_id="real")
    assert list(mirror.path.iterdir()) != []


def test_check_neither_starts_nor_needs_the_mirror(app: App, mirror: Volume, path: Path) -> None:
    journal.open(path).close()
    assert list(app.check()) == []
    assert list(mirror.path.iterdir()) == []

    add_handler(app, "fulfil", lambda order: order).submit(1, id="1")
    app.close()
    mirror.unmount()
    assert list(app.check()) == []
