"""An effect that has happened twice stays listed until an operator acknowledges it."""

import contextlib
from datetime import timedelta

import pytest
from msgspec.structs import replace

from journal import EffectFailedError, Intent, Journal, Key, NotPerformed
from journal._base.format.records import ACCEPTED, INTENT, VIA_RUN, StoredEffectEvent
from journal._engine.effects import late_records
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectPrunedError, InvalidCompactionError
from tests.support.incident import report_success_late
from tests.support.journals import accept, leave_open, leave_uncertain
from tests.support.operators import BY
from tests.support.stubs import Clock, Stub


@pytest.fixture
def key(j: Journal, admin: Admin) -> Key:
    """Return the key of an order's charge, whose first attempt has reported its success after the second."""
    key = j.append("orders", {"to": "ann"}, op_id="a").effect_key("charge")
    leave_open(j, key)
    admin.resolve(key, NotPerformed("not in the provider's log"), **BY)
    accept(j, key, "ch-1")
    report_success_late(j, key, b'"ch-late"')
    return key


def test_known_duplicate_needs_an_operator_until_it_is_acknowledged(j: Journal, admin: Admin, key: Key) -> None:
    (duplicate,) = admin.duplicates()
    assert (duplicate.attempt, duplicate.result, duplicate.effect.record.proof) == (1, "ch-late", "ch-1")
    assert (admin.status().duplicates, admin.status().needs_operator) == (1, True)

    assert not admin.acknowledge(key, expected_position=1, **BY)
    assert admin.acknowledge(key, expected_position=duplicate.position, **BY)

    assert (admin.duplicates(), admin.status().needs_operator, admin.acknowledge(key, **BY)) == ([], False, False)
    assert j.store.history(key)[-1].error == "duplicate acknowledged: ticket 7 (by ann)"


def test_duplicate_is_pruned_only_after_it_is_acknowledged(j: Journal, admin: Admin, key: Key, clock: Clock) -> None:
    assert j.store.prune_effects(older_than=timedelta(0)) == 0
    assert admin.status().needs_operator

    admin.acknowledge(key, **BY)
    assert j.store.prune_effects(older_than=timedelta(0)) == 1


def test_duplicate_is_cleared_only_after_it_is_acknowledged(j: Journal, admin: Admin, key: Key) -> None:
    with pytest.raises(EffectConflictError, match="acknowledge"):
        j.clear_effect(key, reason="charge again")
    assert admin.status().needs_operator

    admin.acknowledge(key, **BY)
    j.clear_effect(key, reason="charge again")
    assert j.get_effect(key) is None


def test_event_of_a_duplicate_is_compacted_only_after_it_is_acknowledged(j: Journal, admin: Admin, key: Key) -> None:
    with pytest.raises(InvalidCompactionError, match="acknowledge"):
        j.store.compact("orders", j.head())
    assert admin.duplicates()[0].effect.data == {"to": "ann"}

    admin.acknowledge(key, **BY)
    assert j.store.compact("orders", j.head())


def test_duplicate_and_uncertain_effect_stay_listed_after_erasure_and_reset(
    j: Journal, admin: Admin, key: Key, clock: Clock
) -> None:
    uncertain = j.append("orders", {"to": "bob"}, op_id="b").effect_key("charge")
    leave_uncertain(j, uncertain)

    admin.erase_stream("orders", **BY)
    j.store.reset("orders")
    j.store.prune_effects(older_than=timedelta(0))

    assert [duplicate.effect.record.key for duplicate in admin.duplicates()] == [key]
    assert [effect.record.key for effect in admin.attention()] == [uncertain]


def test_erasure_removes_the_result_of_an_acknowledged_duplicate(j: Journal, admin: Admin, key: Key) -> None:
    admin.acknowledge(key, **BY)
    assert "ch-late" in repr(list(j.store.log()))

    admin.erase_stream("orders", **BY)

    assert "ch-late" not in repr(list(j.store.log()))


def finish_first_attempt(j: Journal, intent: StoredEffectEvent) -> str:
    """Let an attempt return an address, and return the text of the whole log."""
    late_records.postpone(j._handle.ctx, intent, replace(intent, phase=ACCEPTED, via=VIA_RUN, proof=b'"1 Elm Street"'))
    j._run(late_records.commit_unsent(j._handle.ctx, intent.key))
    return repr(list(j.store.log()))


def first_intent(j: Journal) -> StoredEffectEvent:
    return next(row.record for row in j._store.read_log(0, 9) if getattr(row.record, "phase", None) is INTENT)


def test_uncertain_effect_that_was_erased_while_it_had_no_content_gets_none_later(j: Journal, admin: Admin) -> None:
    leave_uncertain(j, "label")
    admin.erase_effect("label", **BY)

    assert "Elm Street" not in finish_first_attempt(j, first_intent(j))
    assert (j.store.history("label")[-1].phase, list(j.store.verify())) == ("late", [])


@pytest.mark.parametrize("is_pruned", [False, True])
def test_duplicate_that_arrives_after_its_event_was_erased_is_listed_without_its_result(
    j: Journal, admin: Admin, is_pruned: bool
) -> None:
    j.append("orders", {"to": "ann"}, op_id="a")
    send = Stub(NotPerformed(), None)
    for _ in range(2):
        j.recover(0, intents=lambda _: [Intent("label", send)])
    intent = first_intent(j)
    admin.erase_stream("orders", **BY)
    if is_pruned:
        assert j.store.prune_effects(older_than=timedelta(0)) == 1

    assert "Elm Street" not in finish_first_attempt(j, intent)
    assert [duplicate.result for duplicate in admin.duplicates()] == [None]


@pytest.mark.parametrize("attempts", [1, 2])
def test_success_that_arrives_after_pruning_is_a_duplicate_if_the_effect_ran_again(
    j: Journal, admin: Admin, clock: Clock, attempts: int
) -> None:
    def refuse() -> None:
        raise NotPerformed("refused")

    if attempts == 2:
        with contextlib.suppress(EffectFailedError):
            j.effect("charge", run=refuse)
    j.effect("charge", run=lambda: "ch-2")
    intent = next(row.record for row in j._store.read_log(0, 9) if isinstance(row.record, StoredEffectEvent))
    assert j.store.prune_effects(older_than=timedelta(0)) == 1

    late_records.postpone(j._handle.ctx, intent, replace(intent, phase=ACCEPTED, via=VIA_RUN, proof=b'"ch-1"'))
    j._run(late_records.commit_unsent(j._handle.ctx, intent.key))

    assert [duplicate.result for duplicate in admin.duplicates()] == ["ch-1"][: attempts - 1]
    assert j.store.prune_effects(older_than=timedelta(0)) == 0
    with pytest.raises(EffectPrunedError):
        j.effect("charge", run=refuse)
