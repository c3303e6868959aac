"""Giving up the waiting events of one stream, and resending them."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from msgspec.structs import astuple

from journal import Accepted, Committed, Intent, Journal, NotPerformed, RetryAfter
from journal._engine.consumers.repairs import cursor_actions
from journal._ops.actions.streams import StreamRepair
from journal.admin import StreamChange
from journal.errors import InvalidCompactionError
from tests.support.races import Races
from tests.support.stubs import Stub
from tests.support.tenants import BY, DAY, EAGER, ExpiredError, Tenants
from tests.support.threads import BlockingStub, wait_until

ANN = [f"ann-{number}" for number in range(1, 6)]


@pytest.fixture
def tenants(open_journal: Callable[..., Journal], monkeypatch: pytest.MonkeyPatch) -> Tenants:
    monkeypatch.setattr("journal._ops.actions.streams.ROWS_PER_COMMIT", 2)
    return Tenants(open_journal())


def counts(change: StreamChange) -> tuple[int, ...]:
    """Return the events that were changed, those in doubt, and those that were left."""
    return astuple(change)[:3]


def give_up(tenants: Tenants, *, force: bool = False, dry_run: bool = False) -> tuple[int, ...]:
    return counts(tenants.admin.dismiss_stream("hooks", "ann", force=force, dry_run=dry_run, **BY))


def resend(tenants: Tenants, **options: Any) -> tuple[int, ...]:
    return counts(tenants.admin.resend_stream("hooks", "ann", **options, **BY))


def before_commit(monkeypatch: pytest.MonkeyPatch, number: int, action: Callable[[], object]) -> None:
    """Run a function just before one of the commits of the next command."""
    commit = cursor_actions.commit
    calls: list[None] = []

    def delayed(*arguments: object) -> object:
        calls.append(None)
        if len(calls) == number:
            action()
        return commit(*arguments)

    monkeypatch.setattr(cursor_actions, "commit", delayed)


def test_dead_tenant_that_is_given_up_no_longer_holds_up_the_compaction_of_others(tenants: Tenants) -> None:
    tenants.fail("ann")
    tenants.append(*ANN, "bob-1")
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=5)
        with pytest.raises(InvalidCompactionError):
            tenants.j.store.compact("bob", tenants.at["bob-1"])
        assert give_up(tenants, dry_run=True) == (5, 0, 0)
        assert not tenants.status().actions

        assert give_up(tenants) == (5, 0, 0)

        tenants.catch_up()
        assert {each.action for each in tenants.status().actions} == {"dismiss"}
        tenants.j.store.compact("bob", tenants.at["bob-1"])
        tenants.j.store.compact("ann", tenants.at["ann-5"])
    assert tenants.sent == ["bob-1"]
    assert tenants.j.get_effect(("ann", 1, "ann-2", "post")) is None


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [1, 8])
def test_stream_is_given_up_and_resent_in_order_without_touching_another(tenants: Tenants, concurrency: int) -> None:
    tenants.errors |= {"ann": RetryAfter(DAY), "bob": RetryAfter(DAY)}
    tenants.append(*ANN[:3], "cyd-1", *ANN[3:], "bob-1")
    with tenants.running(concurrency=concurrency):
        wait_until(lambda: tenants.status().op_id == "ann-1" and tenants.status().error)
        assert give_up(tenants) == (5, 0, 0)
        wait_until(lambda: tenants.status().op_id == "bob-1" and tenants.status().error)
        del tenants.errors["ann"]
        assert resend(tenants, dry_run=True) == (5, 0, 0)
        assert tenants.sent_to("ann") == []

        assert resend(tenants) == (5, 0, 0)

        wait_until(lambda: not tenants.status().parked)
        assert (tenants.status().op_id, resend(tenants)) == ("bob-1", (0, 0, 0))
    assert (tenants.sent_to("ann"), tenants.sent_to("cyd")) == (ANN, ["cyd-1"])


def test_stream_of_recover_is_given_up_and_resent_between_calls(tenants: Tenants) -> None:
    tenants.errors["ann"] = RetryAfter(DAY)
    tenants.append(*ANN, "bob-1")
    tenants.recover()

    assert give_up(tenants) == (5, 0, 0)
    assert tenants.recover().stopped is None
    tenants.errors.clear()
    resend(tenants)
    tenants.recover()

    assert tenants.sent == ["bob-1", *ANN]


@pytest.mark.slow
def test_stream_with_an_event_in_doubt_is_given_up_only_with_force_and_is_never_repeated(tenants: Tenants) -> None:
    tenants.lose_answers("ann")
    tenants.append(*ANN)
    with tenants.running(retry=EAGER):
        wait_until(lambda: tenants.status().reason == "uncertain")
        tenants.errors.clear()

        assert give_up(tenants) == (0, 1, 5)
        assert tenants.wait_for(blocked=1, deferred=5).op_id == "ann-1"
        assert give_up(tenants, force=True) == (5, 1, 0)
        tenants.catch_up()
        assert [each.op_id for each in tenants.admin.attention()] == ["ann-1"]

        assert resend(tenants) == (0, 1, 5)
        assert resend(tenants, force=True) == (5, 1, 0)
        assert tenants.wait_for(blocked=1, deferred=5).reason == "uncertain"
        assert tenants.sent == []
        tenants.admin.resolve(("ann", 1, "ann-1", "post"), NotPerformed("not in the provider's log"), **BY)
        tenants.catch_up()
    assert tenants.sent == ANN


@pytest.mark.slow
def test_webhooks_that_expire_after_errors_are_resent_only_with_force(tenants: Tenants) -> None:
    def expire_next_time(op_id: str) -> None:
        tenants.during[op_id] = partial(tenants.errors.__setitem__, op_id, ExpiredError())

    tenants.on_uncertain = "continue"
    tenants.errors |= {"ann": OSError("503"), "ann-1": ExpiredError(), "bob": ExpiredError()}
    tenants.during |= {op_id: partial(expire_next_time, op_id) for op_id in ANN[1:]}
    tenants.append(*ANN, "bob-1")
    with tenants.running(retry=EAGER):
        tenants.catch_up()
        tenants.errors.clear()

        assert resend(tenants) == (1, 4, 4)
        tenants.catch_up()
        assert tenants.sent == ANN[:1]
        assert resend(tenants, force=True) == (4, 4, 0)
        tenants.catch_up()
    assert tenants.sent == ANN


@pytest.mark.slow
def test_resend_ends_before_an_event_in_doubt(tenants: Tenants) -> None:
    tenants.errors |= {"ann": ExpiredError(), "ann-3": TimeoutError()}
    tenants.append(*ANN)
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=3)
        tenants.admin.park_event("hooks", tenants.at["ann-3"], force=True, **BY)
        tenants.catch_up()
        tenants.errors.clear()

        assert resend(tenants) == (2, 1, 3)

        tenants.catch_up()
    assert tenants.sent == ANN[:2]


@pytest.mark.slow
def test_parked_dismissed_and_refused_events_are_resent_together(tenants: Tenants) -> None:
    tenants.errors |= {"ann-1": NotPerformed("down"), "ann-2": ExpiredError(), "ann-4": ExpiredError()}
    tenants.append(*ANN)
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=5)
        tenants.admin.park_event("hooks", tenants.at["ann-1"], **BY)
        tenants.catch_up()
        tenants.admin.dismiss_event("hooks", tenants.at["ann-4"], **BY)
        tenants.errors.clear()

        assert resend(tenants, out_of_order=True) == (3, 0, 0)

        tenants.catch_up()
    assert tenants.sent == ["ann-3", "ann-5", "ann-1", "ann-2", "ann-4"]


@pytest.mark.parametrize("concurrency", [1, 8])
def test_failed_order_is_not_resent_after_its_cancellation(tenants: Tenants, concurrency: int) -> None:
    tenants.errors["ann-order"] = ExpiredError()
    tenants.append("ann-order", "bob-order")
    with tenants.running(concurrency=concurrency):
        tenants.catch_up()
        tenants.errors.clear()
        preview = tenants.admin.resend_stream("hooks", "ann", dry_run=True, **BY)
        tenants.append("ann-cancel")
        tenants.catch_up()

        change = tenants.admin.resend_stream("hooks", "ann", through=preview.through, force=True, **BY)

        tenants.catch_up()
    assert tenants.sent_to("ann") == ["ann-cancel"]
    assert (preview.events, preview.handled_later) == (1, 0)
    assert (change.events, change.left, change.handled_later) == (0, 1, 1)


def test_cancellation_that_succeeds_during_the_check_of_a_resend_counts_as_handled(j: Journal, races: Races) -> None:
    def intents(event: Committed) -> list[Intent]:
        run = Stub(ExpiredError() if event.data == "order" else TimeoutError())
        return [Intent(event.data, run, idempotent=False, permanent=ExpiredError)]

    j.append_all("ann", [("1", "order"), ("2", "cancel")])
    j.recover("hooks", intents=intents)
    admin = Journal(j._handle).admin
    races.after(StreamRepair, "_read_succeeded", lambda: admin.resolve("cancel", Accepted("done"), **BY))

    assert admin.resend_stream("hooks", "ann", dry_run=True, **BY).handled_later == 1


@pytest.mark.usefixtures("small_pages")
@pytest.mark.parametrize(
    "outcomes, queued",
    [
        ([], 0),
        (["deleted", NotPerformed("down")], 0),
        (["deleted", ExpiredError()], 0),
        ([TimeoutError()], 0),
        ([NotPerformed("down")], 1),
    ],
    ids=["no-effects", "waits-halfway", "failed-halfway", "in-doubt", "not-begun"],
)
def test_order_is_resent_only_if_its_cancellation_has_not_begun(
    tenants: Tenants, outcomes: list[object], queued: int
) -> None:
    def intents(event: Committed) -> list[Intent]:
        if event.op_id != "ann-cancel":
            return tenants.intents(event)
        return [
            Intent(("cancel", number), Stub(outcome), idempotent="forever", permanent=ExpiredError)
            for number, outcome in enumerate(outcomes)
        ]

    tenants.errors["ann-order"] = ExpiredError()
    tenants.append("ann-order", "bob-1", "bob-2", "bob-3", "ann-cancel")
    tenants.j.recover("hooks", intents=intents, start="beginning")

    assert tenants.admin.resend_stream("hooks", "ann", **BY).events == queued


@pytest.mark.slow
def test_resends_that_fail_can_be_given_up_again(tenants: Tenants) -> None:
    tenants.fail("ann")
    tenants.append(*ANN)
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=5)
        give_up(tenants)
        tenants.catch_up()
        resend(tenants)
        tenants.wait_for(blocked=1, deferred=5)

        assert give_up(tenants) == (5, 0, 0)

        assert not tenants.wait_for(blocked=0).parked
        assert tenants.j.get_effect(("ann", 1, "ann-2", "post")) is None


def test_events_after_a_dry_run_are_left_alone(tenants: Tenants) -> None:
    tenants.fail("ann")
    tenants.append("ann-1")
    with tenants.running():
        tenants.wait_for(blocked=1)
        preview = tenants.admin.dismiss_stream("hooks", "ann", dry_run=True, **BY)
        tenants.append("ann-2")
        tenants.errors.clear()

        tenants.admin.dismiss_stream("hooks", "ann", through=preview.through, **BY)

        tenants.catch_up()
    assert tenants.sent == ["ann-2"]


def test_unread_events_are_left_alone_unless_a_failure_holds_them_up(tenants: Tenants) -> None:
    def customer(event: Committed) -> str:
        return event.op_id

    tenants.append("bob-1")
    tenants.recover()
    tenants.append("ann-1", "ann-2")
    assert give_up(tenants) == (0, 0, 0)
    tenants.fail("ann-1")
    with tenants.running(ordered_by=customer):
        tenants.wait_for(blocked=1)
        tenants.j.wait_for_cursor("hooks", tenants.at["ann-2"], only=True)
    tenants.append("ann-3")

    assert give_up(tenants) == (1, 0, 0)

    tenants.recover()
    assert tenants.sent_to("ann") == ["ann-2", "ann-3"]


@pytest.mark.slow
def test_giving_up_ends_if_the_failed_event_succeeds_meanwhile(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    def recover_the_tenant() -> None:
        tenants.errors.clear()
        tenants.admin.retry_consumer("hooks", **BY)
        slow.wait_until_entered()

    monkeypatch.setattr("recovery.scheduling.scheduler.SLOW_SECONDS", DAY)
    tenants.fail("ann")
    tenants.during["ann-3"] = slow = BlockingStub()
    tenants.append(*ANN)
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=5)
        before_commit(monkeypatch, 2, recover_the_tenant)

        assert give_up(tenants, force=True) == (1, 0, 4)

        slow.open()
        tenants.catch_up()
        assert resend(tenants) == (1, 0, 0)
        tenants.catch_up()
    assert tenants.sent == ANN


def test_event_whose_retry_starts_meanwhile_keeps_its_successor(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start_retry() -> None:
        tenants.during["ann-1"] = slow
        tenants.errors.clear()
        tenants.admin.retry_consumer("hooks", **BY)
        slow.wait_until_entered()

    slow = BlockingStub()
    tenants.fail("ann")
    tenants.append(*ANN[:2])
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=2)
        before_commit(monkeypatch, 1, start_retry)

        assert give_up(tenants) == (0, 0, 2)

        slow.open()
        tenants.catch_up()
    assert tenants.sent == ANN[:2]


def test_stream_is_not_given_up_once_a_retry_has_got_past_its_failure(tenants: Tenants) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [*tenants.intents(event), Intent(event.effect_key("log"), slow, idempotent="forever")]

    slow = BlockingStub()
    tenants.fail("ann")
    tenants.append(*ANN[:2])
    with tenants.running(intents=intents):
        tenants.wait_for(blocked=1, deferred=2)
        tenants.errors.clear()
        tenants.admin.retry_consumer("hooks", **BY)
        slow.wait_until_entered()

        change = give_up(tenants, force=True)

        slow.open()
        tenants.catch_up()
    assert (change, tenants.sent) == ((0, 1, 2), ANN[:2])


def test_event_of_another_group_that_settles_meanwhile_is_not_given_up(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    def settle_second() -> None:
        tenants.errors.clear()
        tenants.admin.retry_consumer("hooks", position=tenants.at["ann-2"], **BY)
        tenants.wait_for(blocked=1)

    tenants.fail("ann")
    tenants.append(*ANN[:2])
    with tenants.running(ordered_by=None):
        tenants.wait_for(blocked=2)
        before_commit(monkeypatch, 1, settle_second)

        assert give_up(tenants) == (1, 0, 1)


def test_two_operators_queue_each_event_once(tenants: Tenants, monkeypatch: pytest.MonkeyPatch) -> None:
    tenants.fail("ann")
    tenants.append(*ANN)
    tenants.recover()
    give_up(tenants)
    before_commit(monkeypatch, 1, partial(resend, tenants))

    resend(tenants)

    assert [each.op_id for each in tenants.status().actions if each.action == "retry"] == ANN


@pytest.mark.slow
def test_interrupted_commands_keep_the_order_and_can_be_repeated(
    tenants: Tenants, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt() -> None:
        raise InterruptedError

    tenants.fail("ann-1")
    tenants.append(*ANN)
    with tenants.running():
        tenants.wait_for(blocked=1, deferred=5)
        before_commit(monkeypatch, 3, interrupt)
        with pytest.raises(InterruptedError):
            give_up(tenants)
        assert give_up(tenants) == (2, 0, 0)
        tenants.catch_up()
        tenants.errors.clear()

        before_commit(monkeypatch, 2, interrupt)
        with pytest.raises(InterruptedError):
            resend(tenants)
        tenants.catch_up()
        assert tenants.sent == ANN[:2]
        assert resend(tenants) == (3, 0, 0)
        tenants.catch_up()
    assert tenants.sent == ANN


@pytest.mark.slow
def test_failed_retry_holds_up_only_the_retries_of_its_own_stream(tenants: Tenants) -> None:
    tenants.errors |= {"ann": ExpiredError(), "bob": ExpiredError()}
    tenants.append("ann-1", "bob-1", "ann-2")
    tenants.recover()
    tenants.fail("ann", "bob")
    for stream in ("ann", "bob"):
        tenants.admin.resend_stream("hooks", stream, **BY)
    tenants.recover()
    assert [each.waits_for for each in tenants.status().parked] == [None, tenants.at["ann-1"], tenants.at["ann-1"]]

    with tenants.running():
        status = tenants.wait_for(blocked=2, deferred=3)

    assert [each.waits_for for each in status.parked] == [None, None, tenants.at["ann-1"]]
    assert (status.op_id, status.is_stuck, status.waiting[0].retry_at) == ("ann-1", True, None)
    assert "retry it.\nIf it's no longer needed, dismiss it." in str(status.advice)


@pytest.mark.invalid_input
@pytest.mark.parametrize("name", ["unknown", "saved", "bob's"])
def test_cursor_that_runs_no_effects_for_the_stream_is_refused(tenants: Tenants, name: str) -> None:
    tenants.append("ann-1")
    tenants.j.save_cursor("saved", 0)
    tenants.j.recover("bob's", intents=tenants.intents, stream="bob", start="beginning")

    for method in (tenants.admin.dismiss_stream, tenants.admin.resend_stream):
        with pytest.raises(ValueError, match=r"no consumer has the name|runs no effects for stream 'ann'"):
            method(name, "ann", **BY)
