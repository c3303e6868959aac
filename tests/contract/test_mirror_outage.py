"""A service while its mirror is unavailable, and after it has returned or was stopped."""

import asyncio
import contextlib
import errno
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, App, Committed, EffectUnresolvedError, Intent, Journal, NotPerformed, Retry
from journal._core.log.cursors import read_row
from journal._support import files
from journal.admin import Admin
from journal.app.worker.services import SWEEP_SECONDS
from journal.errors import JournalUnavailableError
from journal.testing import ManualClock
from tests.support import cli
from tests.support.journals import phases
from tests.support.service import add_handler, status
from tests.support.stubs import Boom, LogLine, RecordingLogger, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, wait_until
from tests.support.volumes import Volume

pytestmark = [pytest.mark.lmdb, pytest.mark.not_on("win32", reason="a directory with open files cannot be renamed")]

Open = Callable[..., Journal]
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
def j(open_journal: Open, mirror: Volume, logger: RecordingLogger) -> Journal:
    return open_journal(mirror=mirror.path, create=True, logger=logger)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(path: Path, mirror: Volume, logger: RecordingLogger, clock: ManualClock) -> Iterator[App]:
    with contextlib.closing(
        App(path, mirror=mirror.path, create=True, logger=logger, clock=clock, concurrency=1)
    ) as app:
        yield app


def end_during_outage(j: Journal, mirror: Volume, answer: object) -> None:
    """Run the effect "mail", which returns or raises `answer` after the mirror has gone."""

    def send() -> Any:
        mirror.unmount()
        return Stub(answer)()

    with pytest.raises(EffectUnresolvedError):
        j.effect("mail", run=send)
    assert phases(j, "mail") == ["intent"]


def test_outage_refuses_new_work_and_is_logged(j: Journal, mirror: Volume, logger: RecordingLogger) -> None:
    send = Stub("m-1")
    mirror.unmount()

    with pytest.raises(JournalUnavailableError) as caught:
        j.effect("mail", run=send)

    assert send.count == 0
    assert logger.only("mirror_failed").values["reason"] == caught.value.reason
    assert logger.named("connection_failed") == []
    mirror.mount()
    assert j.effect("mail", run=send) == Accepted("m-1", "run")


def test_mirror_with_another_history_is_logged_as_a_failed_mirror(
    j: Journal, mirror: Volume, logger: RecordingLogger, tmp_path: Path
) -> None:
    mirror.unmount()
    journal.open(tmp_path / "other", mirror=mirror.path, create=True).close()

    with pytest.raises(JournalUnavailableError) as caught:
        j.append("orders", {}, op_id="1")

    assert not caught.value.is_temporary
    assert logger.only("mirror_failed").level == "error"


@pytest.mark.parametrize("answer, phase", [("m-1", "accepted"), (NotPerformed(), "failed"), (Boom(), "released")])
def test_idle_handle_ends_its_intent_when_the_mirror_returns(
    j: Journal, mirror: Volume, answer: object, phase: str
) -> None:
    """Until then, other processes wait for the effect."""
    end_during_outage(j, mirror, answer)
    mirror.mount()

    wait_until(lambda: phases(j, "mail") == ["intent", phase])


@pytest.mark.slow
def test_outcome_is_stored_when_an_operator_stops_the_mirror(j: Journal, mirror: Volume, path: Path) -> None:
    end_during_outage(j, mirror, "m-1")

    subprocess.run(
        [sys.executable, "-m", "journal", "store", "stop-mirror", path], check=True, stdin=subprocess.DEVNULL
    )

    wait_until(lambda: phases(j, "mail") == ["intent", "accepted"])


def test_repeated_call_gets_the_kept_outcome_and_logs_pass_the_audit(
    open_journal: Open, mirror: Volume, path: Path, tmp_path: Path
) -> None:
    again = unused()
    with open_journal(mirror=mirror.path, create=True, logger=cli.json_logger(tmp_path / "log")) as j:
        end_during_outage(j, mirror, "m-1")
        with pytest.raises(JournalUnavailableError):
            j.effect("mail", run=again, reconcile=again)
        mirror.mount()

        assert j.effect("mail", run=again, reconcile=again) == Accepted("m-1", "run")

    assert again.count == 0
    assert cli.audit_findings(path, tmp_path / "log") == []


def test_closing_during_an_outage_leaves_the_effect_to_its_lookup(
    j: Journal, open_journal: Open, mirror: Volume
) -> None:
    end_during_outage(j, mirror, "m-1")
    j.close()
    mirror.mount()

    assert open_journal().effect("mail", run=unused(), reconcile=Stub("m-1")) == Accepted("m-1", "reconcile")


def test_consumer_outlasts_an_outage_and_repeats_nothing(j: Journal, mirror: Volume, logger: RecordingLogger) -> None:
    sends = {"1": Stub(mirror.unmount), "2": Stub(None)}
    last = j.append_all("orders", [("1", {}), ("2", {})])[-1]
    assert isinstance(last, Committed)

    with j.consumer(
        "mails", intents=lambda event: [Intent(event.op_id, sends[event.op_id])], start="beginning", retry=ONCE
    ):
        wait_until(lambda: len(logger.named("consumer_failed")) >= 2)
        mirror.mount()
        wait_until(lambda: j.cursor("mails") >= last.position)

    assert [send.count for send in sends.values()] == [1, 1]
    assert logger.named("consumer_stuck") == []


def test_consumer_that_stops_during_an_outage_frees_its_cursor_afterwards(j: Journal, mirror: Volume) -> None:
    """Until then, the consumers of other processes stand by."""

    def is_owned() -> bool:
        row = read_row(j._store, "mails")
        return row is not None and row.owner != 0

    with j.consumer("mails", intents=lambda _: [], start="beginning"):
        wait_until(is_owned)
        mirror.unmount()
    mirror.mount()

    wait_until(lambda: not is_owned())


def test_projection_outlasts_an_outage(j: Journal, mirror: Volume, logger: RecordingLogger) -> None:
    applied = [0]

    def apply(events: list[Committed]) -> None:
        applied.extend(event.position for event in events)
        if applied == [0, 1]:
            mirror.unmount()

    j.append("orders", {}, op_id="1")
    with j.projection("report", apply=apply, checkpoint=lambda: applied[-1], retry=ONCE):
        wait_until(lambda: len(logger.named("consumer_failed")) >= 2)
        mirror.mount()
        j.append("orders", {}, op_id="2")
        wait_until(lambda: j.cursor("report") == 2)

    assert applied == [0, 1, 2]
    assert logger.named("consumer_stuck") == []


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
