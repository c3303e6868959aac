"""A service while its mirror is unavailable, and after it has returned or was stopped."""

import errno
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Committed, EffectUnresolvedError, Intent, Journal, NotPerformed, Retry
from journal._base.support import files
from journal._engine.log.cursors import read_row
from journal.errors import JournalUnavailableError
from tests.support import cli
from tests.support.journals import leave_open, phases
from tests.support.stubs import Boom, RecordingLogger, Stub, unused
from tests.support.threads import wait_until
from tests.support.volumes import Volume

pytestmark = [pytest.mark.lmdb, pytest.mark.not_on("win32", reason="a directory with open files cannot be renamed")]

Open = Callable[..., Journal]
ONCE = Retry(stuck_after=1)


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.runtime.background_writes._RETRY_SECONDS", 0.01)
    monkeypatch.setattr("journal._engine.consumers.loop._OUTAGE_SECONDS", 0.01)


@pytest.fixture
def mirror(tmp_path: Path) -> Volume:
    return Volume(tmp_path / "mirror")


@pytest.fixture
def logger() -> RecordingLogger:
    return RecordingLogger()


@pytest.fixture
def j(open_journal: Open, mirror: Volume, logger: RecordingLogger) -> Journal:
    return open_journal(mirror=mirror.path, create=True, logger=logger)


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


@pytest.mark.slow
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


def test_recover_raises_during_an_outage_and_continues_afterwards(j: Journal, mirror: Volume) -> None:
    send = Stub(mirror.unmount)
    intents = Stub([Intent("mail", send, idempotent=False)])
    event = j.append("orders", {}, op_id="1")

    for _ in range(3):
        with pytest.raises(JournalUnavailableError):
            j.recover("mailer", intents=intents, start="beginning")
    mirror.mount()
    j.recover("mailer", intents=intents)

    assert (j.cursor("mailer"), send.count) == (event.position, 1)


def test_effect_runs_once_if_the_mirror_cannot_withdraw_its_intent(j: Journal) -> None:
    """The disk fails while it flushes the intent, which it still has when it returns."""
    send = Stub("m-1")

    def fail_from_now_on(_: int) -> None:
        error = OSError(errno.EIO, "Input/output error")
        disk.setattr(files, "write_all", Stub(error))
        raise error

    with pytest.MonkeyPatch.context() as disk:
        disk.setattr(files, "flush_data", fail_from_now_on)
        with pytest.raises(JournalUnavailableError) as caught:
            j.effect("mail", run=send)

    assert caught.value.may_have_committed
    assert j.effect("mail", run=send) == Accepted("m-1", "run")
    assert phases(j, "mail") == ["intent", "failed", "intent", "accepted"]
    assert send.count == 1


def test_lookup_whose_answer_cannot_be_stored_is_repeated(j: Journal, mirror: Volume) -> None:
    send = unused()
    leave_open(j, "mail")
    mirror.unmount()

    with pytest.raises((JournalUnavailableError, EffectUnresolvedError)):
        j.effect("mail", run=send, reconcile=lambda: "m-1")
    mirror.mount()

    assert j.effect("mail", run=send, reconcile=lambda: "m-1") == Accepted("m-1", "reconcile")
    assert send.count == 0
