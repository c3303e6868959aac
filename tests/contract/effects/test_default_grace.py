"""The grace period of a journal that was opened without `uncertain_after_grace`."""

from collections.abc import Callable
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Committed, EffectUnresolvedError, Intent, Journal, NotPerformed, Retry, Uncertain
from journal._base.support.times import to_datetime
from tests.contract.conftest import Facade
from tests.support.cli import json_logger
from tests.support.consumers import run_consumer
from tests.support.journals import leave_open
from tests.support.stubs import START, Clock, RecordingLogger, Stub, unused
from tests.support.threads import BackgroundCall, wait_until

SECOND = 10**9
GRACE = 60 * SECOND
Open = Callable[..., Journal]


@pytest.fixture
def open_default(open_journal: Open) -> Open:
    return partial(open_journal, grace=60)


def charges(run: Stub, reconcile: Stub) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("charge"), run=run, reconcile=reconcile)]


def retry_at(j: Journal, reconcile: Stub) -> datetime | None:
    with pytest.raises(EffectUnresolvedError) as caught:
        j.effect("k", run=unused(), reconcile=reconcile)
    return caught.value.retry_at


def crash(open_default: Open, clock: Clock) -> None:
    """Leave an intent of a handle that has ended. Its outcome is not recorded, because the clock stops working."""
    broken: Any = clock
    now = clock.now

    def run() -> None:
        broken.now = None
        raise TimeoutError

    with open_default() as j:
        with pytest.raises(EffectUnresolvedError):
            j.effect("k", run=run)
        clock.now = now


def test_recover_does_not_repeat_a_request_that_may_still_arrive(open_default: Open, clock: Clock) -> None:
    j, run = open_default(), Stub(TimeoutError(), "paid")
    intents = charges(run, Stub(NotPerformed("no such charge")))
    j.append("orders", {}, op_id="1")
    timed_out = j.recover(0, intents=intents).stopped
    clock.advance(GRACE - 1)

    early = j.recover(0, intents=intents).stopped

    assert timed_out is not None
    assert timed_out.retry_at is None
    assert early is not None
    assert (early.reason, early.retry_at, run.count) == ("unresolved", to_datetime(START + GRACE), 1)
    assert str(early).startswith("stopped at event '1' in stream 'orders' (unresolved): ")
    assert str(early).endswith("call again when the grace period ends, at 2023-11-14 22:14:20 UTC (retry_at)")
    clock.advance(1)
    assert (j.recover(0, intents=intents).stopped, run.count) == (None, 2)


def test_period_after_a_crash_starts_at_the_first_denial(open_default: Open, clock: Clock) -> None:
    crash(open_default, clock)
    clock.advance(10 * GRACE)
    absent = Stub(NotPerformed())

    for _ in range(2):
        with open_default() as j:
            assert retry_at(j, absent) == to_datetime(START + 11 * GRACE)
        clock.advance(GRACE // 2)

    assert open_default().effect("k", run=Stub("paid"), reconcile=absent) == Accepted("paid", "run")
    assert absent.count == 3


@pytest.mark.parametrize("has_crashed", [False, True])
@pytest.mark.parametrize("answer, outcome", [(None, Uncertain()), ("paid", Accepted("paid", "reconcile"))])
def test_other_answers_count_at_once(
    open_default: Open, clock: Clock, has_crashed: bool, answer: str | None, outcome: object
) -> None:
    if has_crashed:
        crash(open_default, clock)
    j = open_default()
    if not has_crashed:
        leave_open(j, "k")

    assert j.effect("k", run=unused(), reconcile=Stub(answer)) == outcome


@pytest.mark.parametrize("options", [{}, {"grace": 60}], ids=repr)
def test_passing_the_default_period_changes_nothing(facade: Facade, path: Path, clock: Clock, options: Any) -> None:
    with facade.open(path, create=True, clock=clock, **options) as j:
        leave_open(j, "k")

        assert retry_at(j, Stub(NotPerformed())) == to_datetime(START + GRACE)
        assert j.effect("k", run=unused(), reconcile=Stub(None)) == Uncertain()


def test_none_counts_at_once_if_the_effect_has_its_own_period(open_default: Open) -> None:
    j = open_default()
    leave_open(j, "k", grace=90)

    assert j.effect("k", run=unused(), reconcile=Stub(None), grace=90) == Uncertain()


def test_none_waits_with_uncertain_after_grace(open_default: Open) -> None:
    j = open_default(uncertain_after_grace=True)
    leave_open(j, "k")

    assert retry_at(j, Stub(None)) == to_datetime(START + GRACE)


def test_none_waits_for_the_period_of_the_attempt(open_default: Open) -> None:
    j = open_default(uncertain_after_grace=True)
    leave_open(j, "k", grace=90)

    assert retry_at(j, Stub(None)) == to_datetime(START + 90 * SECOND)


def test_operator_can_end_the_wait(open_default: Open) -> None:
    j = open_default()
    leave_open(j, "k")

    j.admin.resolve("k", NotPerformed("checked"), expected_position=j.head(), actor="ann", reason="checked")

    assert j.effect("k", run=Stub("paid"), reconcile=unused()) == Accepted("paid", "run")


@pytest.mark.parametrize("answer", [None, NotPerformed()], ids=repr)
def test_any_answer_that_would_run_the_effect_waits_after_a_restore(
    open_default: Open, clock: Clock, tmp_path: Path, answer: object
) -> None:
    open_default().store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "copy", clock=clock)
    j = open_default(tmp_path / "copy")
    j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")

    assert retry_at(j, Stub(answer)) == to_datetime(START + GRACE)
    clock.advance(GRACE)
    assert j.effect("k", run=Stub("paid"), reconcile=Stub(answer)) == Accepted("paid", "run")


def test_none_counts_at_once_for_an_attempt_that_a_restore_has_lost(
    open_default: Open, clock: Clock, tmp_path: Path
) -> None:
    log = tmp_path / "old.log"
    with open_default(logger=(logger := json_logger(log))) as original:
        original.append("orders", {}, op_id="1")
        original.store.backup(tmp_path / "backup")
        # Earlier releases wrote this line, which has a key but no position. The confirmation must read past it.
        logger.warning("intent_undeclared", journal_id=original.store.stats().journal_id, key="'undeclared'")
        leave_open(original, "k")
    journal.restore(tmp_path / "backup", tmp_path / "copy", clock=clock)
    j = open_default(tmp_path / "copy")
    j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")

    assert j.effect("k", run=unused(), reconcile=Stub(None)) == Uncertain()


def test_consumer_wakes_when_the_period_ends_and_is_not_stuck(open_default: Open, clock: Clock) -> None:
    j, run = open_default(logger=(log := RecordingLogger())), Stub(TimeoutError(), "paid")
    intents = charges(run, Stub(NotPerformed()))
    position = j.append("orders", {}, op_id="1").position
    j.recover(0, intents=intents)
    clock.advance(GRACE - SECOND // 100)
    hourly = Retry(stuck_after=1, initial=3600, maximum=3600)

    BackgroundCall(lambda: run_consumer(j, "charges", intents=intents, start="beginning", retry=hourly))
    wait_until(lambda: log.named("consumer_failed") or log.named("consumer_stuck"))
    assert run.count == 1
    clock.advance(SECOND)
    j.wait_for_cursor("charges", position)

    assert (run.count, log.named("consumer_stuck")) == (2, [])


def test_none_is_refused_as_the_default_period() -> None:
    with pytest.raises(TypeError, match="grace must be"):
        journal.open(":memory:", grace=None)
