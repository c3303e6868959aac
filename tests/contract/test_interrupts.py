"""Exceptions raised by a signal handler in the middle of a call."""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import journal
from journal import Accepted, Reducer
from journal._backends.lmdb import environment, locking, store, writer
from journal._base.codec import payloads
from journal._base.storage import Decision, Pending, Write
from journal._engine.effects import protocol
from journal._engine.log import append, checks, hooks, snapshots
from journal._engine.runtime import group_commit, singleflight, sync_driver
from tests.support.interrupts import InterruptAt, interrupt_each_line
from tests.support.stubs import unused
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, wait_until

pytestmark = pytest.mark.lmdb


class SoftTimeLimitError(Exception):
    """An exception like those that task queues raise from a signal handler."""


@pytest.mark.slow
@pytest.mark.parametrize("error", [KeyboardInterrupt, SoftTimeLimitError, TimeoutError])
@pytest.mark.parametrize(
    "module", [hooks, append, checks, payloads, snapshots, environment, group_commit, store, writer, locking]
)
def test_append_interrupted_at_any_line_is_atomic(
    tmp_path: Path, module: ModuleType, error: type[BaseException]
) -> None:
    """An interrupt must not leave a lock held, an event unindexed, or the thread locked out of its journals."""
    op_ids = map(str, itertools.count())
    counter = Reducer(initial=int, apply=lambda state, _: state + 1, type=int, snapshot_every=7)
    with journal.open(tmp_path / "j", create=True, state=counter, validate=lambda operation, state: None) as j:

        def run(interrupt: InterruptAt) -> None:
            op_id = next(op_ids)
            try:
                with interrupt, contextlib.suppress(error):
                    j.append("orders", 1, op_id=op_id)
            except journal.errors.InvalidOperationError:
                # An `Exception` that arrives around a hook or an encoder cannot be distinguished from their own.
                assert issubclass(error, Exception)
                assert module in (hooks, payloads)
            assert j.append("orders", 1, op_id=op_id).op_id == op_id

        count = interrupt_each_line(module, run, error) + 1

        assert count > 2
        assert [committed.op_id for committed in j.read("orders")] == [str(number) for number in range(count)]
        assert (j.load("orders").state, j.head()) == (count, count)
        assert list(j.store.verify(deep=True)) == []


@pytest.mark.slow
@pytest.mark.parametrize("error", [KeyboardInterrupt, SoftTimeLimitError, TimeoutError])
@pytest.mark.parametrize("module", [protocol, payloads, group_commit, singleflight, sync_driver, store, writer])
def test_effect_interrupted_at_any_line_runs_at_most_once(
    tmp_path: Path, module: ModuleType, error: type[BaseException]
) -> None:
    delivered: Counter[str] = Counter()
    keys = map(str, itertools.count())
    with journal.open(tmp_path / "j", create=True) as j:

        def run(interrupt: InterruptAt) -> None:
            key = next(keys)

            def deliver() -> str:
                delivered[key] += 1
                return key

            def call() -> object:
                return j.effect(key, run=deliver, reconcile=lambda: key if delivered[key] else None)

            with interrupt, contextlib.suppress(error, journal.EffectUnresolvedError):
                call()
            outcome = call()
            assert isinstance(outcome, Accepted) is (delivered[key] == 1)

        assert interrupt_each_line(module, run, error) > 10

        assert set(delivered.values()) == {1}
        assert j.unfinished() == []
        assert list(j.store.verify()) == []


WITHIN: dict[str, Callable[[Any, Callable[[], Any]], object]] = {
    "a read": lambda j, handle: j._store._environment.run(lambda *_: handle()),
    "a commit": lambda j, handle: j._handle.group.commit([Pending(Decision(lambda *_: handle() or Write()))]),
}


@pytest.mark.parametrize("within", WITHIN)
def test_reentrant_call_from_signal_handler_raises(tmp_path: Path, within: str) -> None:
    """A commit, a close or a wait for an effect would deadlock in a signal handler."""
    release, handled = threading.Event(), []

    def slow() -> str:
        handled.append("begun")
        assert release.wait(TIMEOUT_SECONDS)
        return "msg-7"

    with journal.open(tmp_path / "j", create=True) as j:

        def handle() -> None:
            for call in (j.close, lambda: j.effect("mail", run=slow, reconcile=unused())):
                with pytest.raises(RuntimeError):
                    call()
                handled.append("refused")

        other = BackgroundCall(lambda: j.effect("mail", run=slow, reconcile=unused()))
        wait_until(lambda: handled)
        WITHIN[within](j, handle)

        assert handled == ["begun", "refused", "refused"]
        release.set()
        assert other.result() == Accepted("msg-7", via="run")
        assert j.append("orders", 1, op_id="1").sequence == 1
