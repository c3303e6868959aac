"""Pruning, retention, compaction, clearing and erasure agree on what an operator or a job still needs."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest
from msgspec.structs import replace

from journal import App, EffectFailedError, NotPerformed
from journal._core.effects import late_records
from journal._format.records import ACCEPTED, VIA_RUN, StoredEffectEvent
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectPrunedError, InvalidCompactionError
from journal.testing import ManualClock, fast_forward
from tests.support.apps import DAY
from tests.support.incident import Collector, report_success_late
from tests.support.journals import leave_open
from tests.support.mailer import BY


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def app(path: Any, clock: ManualClock) -> Iterator[App]:
    with contextlib.closing(App(path, clock=clock, retention=DAY)) as opened:
        yield opened


def test_duplicate_is_pruned_only_after_it_is_acknowledged(collector: Collector) -> None:
    key, admin, j = collector.duplicate("a"), collector.admin, collector.app.journal

    assert j.prune_effects(settled_before=collector.clock.now + 1) == 0
    assert admin.status().needs_operator

    admin.acknowledge(key, **BY)
    assert j.prune_effects(settled_before=collector.clock.now + 1) == 1


def test_duplicate_is_cleared_only_after_it_is_acknowledged(collector: Collector) -> None:
    key, admin, j = collector.duplicate("a"), collector.admin, collector.app.journal

    with pytest.raises(EffectConflictError, match="acknowledge"):
        j.clear_effect(key, reason="charge again")
    assert admin.status().needs_operator

    admin.acknowledge(key, **BY)
    j.clear_effect(key, reason="charge again")
    assert j.record(key) is None


def test_event_of_a_duplicate_is_compacted_only_after_it_is_acknowledged(app: App) -> None:
    j, admin = app.journal, Admin(app.journal)
    key = j.append("orders", {"to": "ann"}, op_id="a").effect_key("mail")
    leave_open(j, key)
    admin.resolve(key, NotPerformed("not in the provider's log"), **BY)
    j.effect(key, run=lambda: "second", reconcile=lambda: None)
    report_success_late(j, key, b'"first"')

    with pytest.raises(InvalidCompactionError, match="acknowledge"):
        j.compact("orders", j.head())
    assert admin.duplicates()[0].effect.data == {"to": "ann"}

    admin.acknowledge(key, **BY)
    assert j.compact("orders", j.head())


def test_duplicate_and_uncertain_effect_stay_listed_after_erasure_and_reset(collector: Collector) -> None:
    admin = collector.admin
    collector.duplicate("a")
    collector.park("b", failure=TimeoutError)
    collector.collect.job("b").cancel()
    collector.app.recover()

    admin.erase_stream("collect", **BY)
    collector.app.journal.reset("collect")
    collector.app.journal.prune_effects(settled_before=collector.clock.now + 1)

    assert (len(admin.duplicates()), len(admin.attention())) == (1, 1)


@pytest.mark.parametrize("is_duplicate", [True, False], ids=["duplicate", "to run again"])
def test_retention_keeps_the_operation_of_a_low_level_effect(app: App, clock: ManualClock, is_duplicate: bool) -> None:
    @app.handler
    def orders(number: int) -> None:
        pass

    orders.submit_all([("a", 1), ("b", 2)])
    j = app.journal
    first, _ = j.read("orders")
    key = first.effect_key("mail")
    leave_open(j, key)
    Admin(j).resolve(key, NotPerformed("not in the provider's log"), **BY)
    if is_duplicate:
        j.effect(key, run=lambda: "second", reconcile=lambda: None)
        report_success_late(j, key, b'"first"')

    fast_forward(app, clock, until=3 * DAY)

    assert (list(app.jobs()), [order.op_id for order in j.read("orders")]) == ([], ["a"])


@pytest.mark.parametrize("attempts", [1, 2])
def test_success_that_arrives_after_pruning_is_a_duplicate_if_the_effect_ran_again(
    app: App, clock: ManualClock, attempts: int
) -> None:
    def refuse() -> None:
        raise NotPerformed("refused")

    j, admin = app.journal, Admin(app.journal)
    if attempts == 2:
        with contextlib.suppress(EffectFailedError):
            j.effect("charge", run=refuse)
    j.effect("charge", run=lambda: "ch-2")
    intent = next(row.record for row in j._store.read_log(0, 9) if isinstance(row.record, StoredEffectEvent))
    assert j.prune_effects(settled_before=clock.now + 1) == 1

    late_records.postpone(j._handle.ctx, intent, replace(intent, phase=ACCEPTED, via=VIA_RUN, proof=b'"ch-1"'))
    j._run(late_records.commit_unsent(j._handle.ctx, intent.key))

    assert [duplicate.result for duplicate in admin.duplicates()] == ["ch-1"][: attempts - 1]
    assert j.prune_effects(settled_before=clock.now + 1) == 0
    with pytest.raises(EffectPrunedError):
        j.effect("charge", run=refuse)
    assert list(j.verify()) == []
