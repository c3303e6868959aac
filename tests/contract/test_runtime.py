"""Threads, clocks, locations and secrets."""

import contextlib
import pickle
import re
import sys
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Accepted, EffectUnresolvedError, Journal, Settled
from journal._base.storage import Pending, Write
from journal._engine.runtime.threads import Wakeup
from journal.errors import EffectConflictError, EffectInFlightError
from tests.support.journals import accept, leave_open, phases
from tests.support.stubs import Boom, Clock, RecordingLogger, Stub, unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall


def test_each_in_memory_journal_is_new(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with journal.open(":memory:") as first, journal.open(":memory:") as second:
        accept(first, "k")

        assert (first.store.stats().effects, second.head(), list(tmp_path.iterdir())) == (1, 0, [])


def test_home_directory_is_expanded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))

    with journal.open("~/orders.journal", create=True) as j:
        assert j.path == str(tmp_path / "orders.journal")


@pytest.mark.parametrize(
    "location",
    [
        "mysql://u:SECRET@db/app",
        Path("postgresql://u:SECRET@db/app"),
        " postgresql://u:SECRET@db/app",
        '"postgres://u:SECRET@db/app"',
        "host=db dbname=app password=SECRET",
    ],
)
def test_rejected_url_does_not_show_its_password(location: Any) -> None:
    with pytest.raises(ValueError, match="URL") as caught:
        journal.open(location, create=True)

    assert "SECRET" not in repr(caught.value)


def test_secrets_stay_out_of_errors_logs_and_records(open_journal: Callable[..., Journal]) -> None:
    logger = RecordingLogger()
    j = open_journal(logger=logger, redact=lambda text: text.replace("SECRET-2", "[name]"))
    original = Boom("https://u:SECRET-1@host/ refused SECRET-2")
    accept(j, "done", "SECRET-3", request=1)

    with pytest.raises(EffectUnresolvedError) as unresolved:
        j.effect("k", run=Stub(original))
    with pytest.raises(EffectConflictError) as conflict:
        accept(j, "done", request=2)

    assert "SECRET" not in repr([unresolved.value, conflict.value, logger.lines, j.store.history("k")])
    assert unresolved.value.__cause__ is original


@pytest.mark.parametrize("time", [1.5, True, -1, 2**63])
@pytest.mark.invalid_input
def test_invalid_clock_writes_nothing(j: Journal, clock: Clock, time: Any) -> None:
    clock.now = time

    for write in (partial(j.append, "s", 1, op_id="1"), partial(accept, j, "k")):
        with pytest.raises((TypeError, ValueError), match="clock"):
            write()
    assert j.head() == 0


def test_settled_is_frozen_and_survives_pickling() -> None:
    settled = pickle.loads(pickle.dumps(Settled(3, ran=1, failed_permanently=2)))

    assert (
        repr(settled)
        == "Settled(3, stopped=None, ran=1, reused=0, reconciled=0, uncertain=0, failed_permanently=2, stream=None)"
    )
    assert (Settled(3).ran, Settled(3).failed_permanently) == (0, 0)
    with pytest.raises(AttributeError):
        settled.ran = 2


def test_other_async_library_gets_a_clear_error() -> None:
    with pytest.raises(RuntimeError, match="threads, asyncio and gevent"):
        next(journal.open_async(":memory:").__await__())


@pytest.mark.slow
def test_engine_does_not_inspect_frames() -> None:
    """Listing the frames of threads can deadlock with garbage collection on CPython 3.11."""
    sources = Path(journal.__file__).parent.glob("_*/**/*.py")

    readers = [path.name for path in sources if re.search(rb"_current_frames|_getframe|tb_frame", path.read_bytes())]

    assert readers == []


@pytest.mark.slow
def test_no_wakeup_is_lost_under_contention(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Wakeup.wait, "__defaults__", (2 * TIMEOUT_SECONDS,))  # The usual timeout would hide the loss.
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        with journal.open(path, create=True) as j:
            for turn in range(40):
                calls = [BackgroundCall(partial(accept, j, (turn, n // 2))) for n in range(12)]
                assert [call.result() for call in calls] == [Accepted("proof", "run")] * 12
    finally:
        sys.setswitchinterval(interval)


def test_effects_of_two_journals_that_call_each_other_do_not_deadlock() -> None:
    barrier = threading.Barrier(2)

    def run(other: Journal) -> str:
        barrier.wait(TIMEOUT_SECONDS)
        with contextlib.suppress(EffectInFlightError):
            other.run_effect("k", unused())
            return "joined"
        return "rejected"

    with journal.open(":memory:") as a, journal.open(":memory:") as b:
        calls = [BackgroundCall(partial(own.run_effect, "k", partial(run, other))) for own, other in ((a, b), (b, a))]

        assert "rejected" in [call.result() for call in calls]


def test_interrupted_call_does_not_release_the_intent_of_another_process(monkeypatch: pytest.MonkeyPatch) -> None:
    with journal.open(":memory:") as j:
        store = j._store

        def lose_the_position(take: Any, deadline: float) -> None:
            monkeypatch.undo()
            (intent,) = take()[0].request.records
            store.commit(lambda: [Pending(Write(records=[replace(intent, owner=2)]))], deadline)
            raise KeyboardInterrupt

        monkeypatch.setattr(store, "commit", lose_the_position)
        leave_open(j, "k")

        assert phases(j, "k") == ["intent"]
