"""`Intent(give_up_if=..., give_up_after=...)`."""

import asyncio
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import psycopg
import pytest

import journal
from journal import EffectFailedError, Intent, Journal, NotPerformed, Retry, RetryAfter, Stop
from journal.cli.postgres import mark_restored
from journal.errors import EffectConflictError
from journal.values import EffectRecord
from tests.contract.recovery.badges import BY, DAY, GRACE, HAS_ENDED, Badges, grant_key, open_badges
from tests.support.cli import json_logger
from tests.support.stubs import Boom, Clock, Crash, RecordingLogger, Stub, unused
from tests.support.threads import wait_until

with_each_guarantee = pytest.mark.parametrize("idempotent", [False, "forever"])
FOR_THREE_DAYS = {"give_up_if": None, "give_up_after": 3 * DAY}


@pytest.fixture
def badges(open_journal: Callable[..., Journal], clock: Clock) -> Badges:
    badges = open_badges(open_journal, clock)
    badges.issue()
    return badges


def end_after(badges: Badges, trouble: str) -> None:
    """End the badge after one troubled attempt to grant access. The provider then recovers."""
    badges.trouble = trouble
    badges.recover()
    badges.trouble = ""
    badges.end()


# The condition


def test_effect_that_is_still_wanted_runs(badges: Badges) -> None:
    assert badges.stop_reason() is None

    assert (badges.sent, badges.get_effect().gave_up) == (["grant", "welcome"], None)


@with_each_guarantee
def test_door_stays_shut_if_the_badge_ends_during_an_outage(badges: Badges, idempotent: object) -> None:
    badges.options["idempotent"] = idempotent
    end_after(badges, "down")

    settled = badges.recover()

    assert (settled.stopped, settled.failed_permanently) == (None, 0)
    assert (badges.sent, badges.open_doors) == (["grant", "revoke"], set())
    assert list(badges.j.store.verify()) == []


def test_history_shows_no_attempt_for_an_effect_that_was_never_sent(badges: Badges) -> None:
    badges.end()

    badges.recover()

    (entry,) = badges.j.store.history(grant_key())
    assert (entry.phase, entry.attempt, entry.gave_up) == ("failed", 0, "Unwanted")
    with pytest.raises(EffectFailedError) as raised:
        badges.j.result(grant_key())
    assert raised.value.error_type == "Unwanted"


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_gives_up_at_its_next_retry(badges: Badges, concurrency: int) -> None:
    def end_and_fail() -> None:
        badges.end()
        raise NotPerformed("connection refused")

    badges.options["run"] = grant = Stub(end_and_fail)
    retry = Retry(initial=0.001, maximum=0.02)

    with badges.j.consumer("doors", intents=badges.intents, start="beginning", concurrency=concurrency, retry=retry):
        wait_until(lambda: "revoke" in badges.sent)

    assert (grant.count, badges.sent) == (1, ["revoke"])


def test_condition_sees_a_deadline_that_passes_during_the_call(badges: Badges) -> None:
    badges.j.schedule("badge-1", "ended", op_id="expiry", after=DAY)
    slow_step = Intent("slow", lambda: badges.wait(2 * DAY), idempotent="forever")

    badges.j.recover("doors", intents=lambda event: [slow_step, *badges.intents(event)])

    assert (badges.sent, badges.get_effect().gave_up) == ([], "Unwanted")


def test_effect_waits_while_its_deadline_cannot_fire(open_journal: Callable[..., Journal], clock: Clock) -> None:
    def apply(has_ended: bool, event: str) -> bool:
        if event == "ended":
            raise ConnectionError("the database is down")
        return has_ended

    badges = Badges(open_journal(state=journal.Reducer(initial=bool, apply=apply, type=bool)), clock)
    badges.issue()
    badges.j.schedule("badge-1", "ended", op_id="expiry", after=DAY)
    badges.wait(2 * DAY)

    stop = badges.recover().stopped

    assert stop is not None
    assert "timer 'expiry' of stream 'badge-1' has to fire before give_up_if is called" in str(stop.error)
    assert badges.sent == []


@pytest.mark.slow
def test_condition_sees_a_cancellation_that_waits_in_the_outbox(empty_postgres_journal: str, clock: Clock) -> None:
    with journal.open(empty_postgres_journal, state=HAS_ENDED) as j:
        badges = Badges(j, clock)
        badges.issue()

        def cancel() -> None:
            with psycopg.connect(empty_postgres_journal.partition("?")[0]) as connection:
                j.enqueue(connection, "badge-1", "ended", op_id="end")

        j.recover("doors", intents=lambda event: [Intent("slow", cancel, idempotent=False), *badges.intents(event)])

    assert badges.sent == []


@pytest.mark.parametrize("trouble, error", [("down", "connection refused"), ("hung", "TimeoutError: no answer")])
def test_unwanted_effect_keeps_the_error_of_its_last_attempt(badges: Badges, trouble: str, error: str) -> None:
    end_after(badges, trouble)
    badges.wait(GRACE)

    badges.recover()

    with pytest.raises(EffectFailedError, match=f"give_up_if returned True .last error: .*{error}") as raised:
        badges.j.result(grant_key())
    assert raised.value.error_type == "Unwanted"


def test_effect_is_not_sent_if_it_becomes_unwanted_during_its_lookup(badges: Badges) -> None:
    def slow_lookup() -> None:
        badges.end()
        raise NotPerformed

    badges.options |= {"idempotent": False, "reconcile": slow_lookup}
    badges.trouble = "hung"
    badges.recover()
    badges.wait(GRACE)

    assert badges.stop_reason() is None
    assert (badges.sent, badges.get_effect().gave_up) == (["grant"], "Unwanted")


@pytest.mark.parametrize("error", [Boom(), NotPerformed(), EffectFailedError("other", "Declined: no")])
def test_condition_that_raises_fails_the_event_and_leaves_nothing_in_doubt(badges: Badges, error: Exception) -> None:
    badges.options["give_up_if"] = Stub(error, False)

    with pytest.raises(type(error), match="give_up_if of event 'issue'"):
        badges.recover()

    assert (badges.sent, badges.j.get_effect(grant_key())) == ([], None)
    assert (badges.stop_reason(), badges.sent) == (None, ["grant", "welcome"])


def test_condition_can_be_a_coroutine_function(tmp_path: Path) -> None:
    async def main() -> EffectRecord | None:
        async with journal.open_async(tmp_path / "journal", create=True, state=HAS_ENDED) as j:

            async def has_ended() -> bool:
                return bool((await j.load("badge-1")).state)

            await j.append("badge-1", "ended", op_id="end")
            await j.recover(0, intents=lambda _: [Intent("grant", unused(), idempotent=False, give_up_if=has_ended)])
            return await j.get_effect("grant")

    record = asyncio.run(main())

    assert record is not None
    assert (record.attempts, record.gave_up) == (0, "Unwanted")


@pytest.mark.invalid_input
@pytest.mark.parametrize(
    "options, error, message",
    [
        ({"give_up_if": True}, TypeError, "give_up_if must be a function"),
        ({"give_up_if": lambda event: True}, TypeError, "give_up_if"),
        ({"give_up_if": lambda: None}, TypeError, "give_up_if must return True or False, not NoneType"),
        ({"give_up_if": lambda: "no"}, TypeError, "give_up_if must return True or False, not str"),
        ({"give_up_after": 3}, TypeError, "give_up_after must be a timedelta"),
        ({"give_up_after": timedelta(0)}, ValueError, "give_up_after"),
        ({"give_up_after": -DAY}, ValueError, "give_up_after"),
        ({"reconcile": None}, ValueError, "Pass reconcile="),
        ({"reconcile": None, "idempotent": DAY, **FOR_THREE_DAYS}, ValueError, "add on_uncertain='stop'"),
    ],
)
def test_mistake_raises_before_anything_is_sent_or_stored(
    badges: Badges, options: dict[str, Any], error: type[Exception], message: str
) -> None:
    badges.options = options

    with pytest.raises(error, match=message):
        badges.recover(0)

    assert (badges.sent, badges.j.head()) == ([], 1)


# The period


def fail_daily(badges: Badges, days: int) -> None:
    badges.trouble = "down"
    for _ in range(days):
        assert badges.stop_reason() == "failed"
        badges.wait(DAY)


@pytest.mark.parametrize("idempotent", [False, "forever", timedelta(hours=1)])
def test_effect_gives_up_after_an_attempt_that_began_after_the_period(badges: Badges, idempotent: object) -> None:
    badges.options = {**FOR_THREE_DAYS, "idempotent": idempotent}
    fail_daily(badges, 4)

    settled = badges.recover()

    assert (settled.stopped, settled.failed_permanently, badges.sent) == (None, 1, ["grant"] * 4)
    assert badges.get_effect().gave_up == "GivenUp"
    assert "connection refused" in str(badges.get_effect().error)
    assert [effect.record.key for effect in badges.admin.attention(failed=True)] == [grant_key()]


def test_pause_before_the_first_attempt_does_not_use_up_the_period(badges: Badges) -> None:
    badges.options = {**FOR_THREE_DAYS, "run": Stub(RetryAfter(1), "granted")}
    badges.wait(4 * DAY)
    badges.recover()
    badges.wait(timedelta(seconds=1))

    assert (badges.stop_reason(), badges.sent) == (None, ["welcome"])


def test_pause_after_a_failure_allows_another_attempt(badges: Badges) -> None:
    badges.options = FOR_THREE_DAYS
    fail_daily(badges, 1)
    badges.wait(4 * DAY)
    badges.trouble = ""

    assert (badges.stop_reason(), badges.open_doors) == (None, {"badge-1"})


def test_intent_that_was_withdrawn_is_no_attempt(badges: Badges) -> None:
    def withdraw_an_intent() -> None:
        """Halt the walk between two effects, when the second one's intent has been committed in advance."""
        first = Stub("done")
        intents = [Intent("step", first), Intent(grant_key(), unused(), idempotent="forever")]

        def check(*_: object) -> None:
            if first.count:
                raise Boom

        with mock.patch("recovery.halts.Halts.check", check), pytest.raises(Boom):
            badges.j.recover("doors", intents=lambda _: intents)
        assert badges.get_effect().reason == "not-started"
        badges.j.clear_effect("step", reason="the other calls don't have it")

    badges.options = FOR_THREE_DAYS
    withdraw_an_intent()
    badges.wait(4 * DAY)
    fail_daily(badges, 2)
    badges.wait(4 * DAY)
    withdraw_an_intent()
    badges.trouble = ""

    assert (badges.stop_reason(), badges.open_doors) == (None, {"badge-1"})


def test_resend_gets_one_more_attempt(badges: Badges) -> None:
    badges.options = FOR_THREE_DAYS
    fail_daily(badges, 4)
    badges.recover()
    badges.admin.resolve(grant_key(), NotPerformed(), resend=True, **BY)

    badges.recover()
    assert badges.sent == ["grant"] * 5
    badges.admin.retry_consumer("doors", position=1, **BY)
    badges.recover()

    assert (badges.sent, badges.get_effect().gave_up) == (["grant"] * 5, "GivenUp")


def test_event_does_not_inherit_the_period_of_a_shared_key(badges: Badges) -> None:
    badges.options = {**FOR_THREE_DAYS, "key": "account"}
    fail_daily(badges, 3)
    badges.admin.park_event("doors", 1, **BY)
    badges.issue("badge-2")

    fail_daily(badges, 4)

    assert (badges.stop_reason(), badges.sent) == (None, ["grant"] * 7)


@pytest.mark.slow
def test_events_that_take_turns_at_a_shared_key_still_give_up(badges: Badges) -> None:
    badges.options = {**FOR_THREE_DAYS, "key": "account"}
    badges.trouble = "down"
    names = [f"badge-{number}" for number in range(1, 13)]
    for badge in names:
        badges.issue(badge)

    for _ in range(5):
        for badge in names:
            badges.recover(0, stream=badge)
        badges.wait(DAY)

    assert getattr(badges.j.get_effect("account"), "gave_up", None) == "GivenUp"


# Handlers and replays


@pytest.mark.parametrize("error_type", ["Unwanted", "GivenUp"])
def test_handler_can_tell_why_the_effect_gave_up(badges: Badges, error_type: str) -> None:
    badges.options["give_up_after"] = DAY
    badges.add_handler(Intent("refund", lambda: badges.sent.append("refund"), idempotent="forever"))
    fail_daily(badges, 2)
    if error_type == "Unwanted":
        badges.end()

    badges.recover()
    badges.recover(0)

    assert [error.error_type for error in badges.handled] == [error_type] * 2
    assert badges.sent[:3] == ["grant", "grant", "refund"]
    assert badges.sent.count("refund") == 1


def test_handler_can_tell_after_an_erasure(badges: Badges) -> None:
    badges.add_handler()
    badges.end()
    badges.recover()
    badges.admin.erase_effect(grant_key(), **BY)

    badges.recover(0)

    assert [error.error_type for error in badges.handled] == ["Unwanted"] * 2


@pytest.mark.parametrize("change", [{"give_up_if": None}, {"give_up_if": unused(), "on_permanent_failure": unused()}])
def test_replay_follows_the_record_and_not_the_code(badges: Badges, change: dict[str, Any]) -> None:
    badges.end()
    badges.recover()
    badges.options = change

    assert (badges.recover(0).stopped, badges.sent) == (None, ["revoke"])


def test_other_event_stops_at_a_key_that_has_given_up(badges: Badges) -> None:
    badges.options["key"] = ("account", "ann")
    badges.end()
    badges.issue("badge-2")

    stop = badges.recover().stopped

    assert stop is not None
    assert (stop.stream, stop.reason, type(stop.error)) == ("badge-2", "conflict", EffectConflictError)
    assert badges.sent == ["revoke"]


def test_parked_event_does_not_give_up(badges: Badges) -> None:
    def park_and_give_up() -> bool:
        badges.admin.park_event("doors", 1, **BY)
        return True

    fail_daily(badges, 1)
    badges.options["give_up_if"] = park_and_give_up
    badges.add_handler()

    badges.recover()

    assert (badges.get_effect().gave_up, badges.handled) == (None, [])


# An attempt that may have happened


@with_each_guarantee
def test_grant_whose_response_was_lost_is_found_and_revoked(badges: Badges, idempotent: object) -> None:
    badges.options["idempotent"] = idempotent
    badges.add_handler()
    end_after(badges, "lost")

    assert badges.stop_reason() is None

    assert (badges.sent, badges.open_doors, badges.handled) == (["grant", "welcome", "revoke"], set(), [])


@with_each_guarantee
def test_denial_counts_only_after_the_grace_period(badges: Badges, idempotent: object) -> None:
    badges.options["idempotent"] = idempotent
    badges.add_handler()
    end_after(badges, "hung")

    assert (badges.stop_reason(), badges.handled) == ("unresolved", [])
    badges.wait(GRACE)

    assert (badges.stop_reason(), badges.sent, len(badges.handled)) == (None, ["grant", "revoke"], 1)


@pytest.mark.parametrize("options", [{}, {"reconcile": None, "on_uncertain": "stop"}])
def test_unknown_outcome_stops_even_if_a_later_release_passes_uncertain_effects(
    badges: Badges, options: dict[str, Any]
) -> None:
    badges.options = options
    badges.lookup = "vague"
    end_after(badges, "lost")
    badges.wait(GRACE)

    assert badges.stop_reason() == "uncertain"
    badges.options = options | {"on_uncertain": "continue"}
    assert badges.stop_reason() == "uncertain"
    assert (badges.sent, badges.get_effect().gave_up) == (["grant"], "Unwanted")

    badges.admin.resolve(grant_key(), NotPerformed(), **BY)
    assert (badges.stop_reason(), badges.sent) == (None, ["grant", "revoke"])


def test_effect_in_doubt_waits_while_its_lookup_is_down(badges: Badges) -> None:
    badges.lookup = "down"
    end_after(badges, "lost")
    badges.wait(DAY)

    assert (badges.stop_reason(), badges.sent) == ("unresolved", ["grant"])


@with_each_guarantee
@pytest.mark.parametrize("lookup", ["down", "vague", None])
def test_intent_that_continues_fails_in_doubt_after_the_grace_period(
    badges: Badges, idempotent: object, lookup: str | None
) -> None:
    badges.options = {"on_uncertain": "continue", "idempotent": idempotent}
    if lookup is None:
        badges.options["reconcile"] = None
    else:
        badges.lookup = lookup
    badges.options["run"] = Stub(TimeoutError())
    if lookup is None and idempotent is False:
        badges.options["run"] = Stub(Crash())
        with pytest.raises(Crash):
            badges.recover()
    else:
        badges.recover()
    badges.end()

    assert (badges.stop_reason(), badges.sent) == ("unresolved", [])
    badges.wait(GRACE)
    settled = badges.recover()

    assert (settled.stopped, settled.failed_permanently, badges.sent) == (None, 1, ["revoke"])
    assert [record.key for record in badges.j.unfinished()] == [grant_key()]


# What an operator sees


def test_unwanted_effect_is_finished_work(open_journal: Callable[..., Journal], clock: Clock) -> None:
    log = RecordingLogger()
    j = open_journal(logger=log)
    j.append("badge-1", "issued", op_id="issue")
    unwanted = Intent(grant_key(), unused(), idempotent=False, give_up_if=lambda: True)
    j.recover("doors", intents=lambda _: [unwanted])
    clock.advance(3 * 86_400 * 10**9)

    admin = Badges(j, clock).admin
    assert (list(j.unfinished()), j.store.stats().unfinished, admin.attention(failed=True)) == ([], 0, [])
    assert not admin.status().needs_operator
    assert log.only("effect_failed").level == "info"
    assert j.store.forget_events("badge-", older_than=DAY).events == 1
    assert (j.get_effect(grant_key()), list(j.store.verify())) == (None, [])


def test_resend_asks_the_condition_again(badges: Badges) -> None:
    badges.options["give_up_if"] = Stub(True, True, False)
    badges.recover()

    for expected in ([], ["grant", "welcome"]):
        badges.admin.resolve(grant_key(), NotPerformed(), resend=True, **BY)
        badges.recover()
        assert badges.sent == expected
        assert not badges.admin.status().needs_operator


def test_resent_effect_accepts_the_result_of_its_lookup(badges: Badges) -> None:
    badges.options |= {"idempotent": False, "give_up_if": Stub(False, True, False)}
    fail_daily(badges, 1)
    badges.recover()
    badges.admin.resolve(grant_key(), NotPerformed(), resend=True, **BY)
    badges.trouble = "lost"
    badges.recover()
    badges.admin.retry_consumer("doors", position=1, **BY)

    badges.recover()

    assert badges.get_effect().phase == "accepted"


def test_compensation_that_gives_up_raises_the_alarm(badges: Badges) -> None:
    badges.add_handler(Intent("refund", unused(), idempotent=False, give_up_if=lambda: True))
    badges.end()

    badges.recover()

    assert [effect.record.key for effect in badges.admin.attention()] == ["refund"]


@pytest.mark.parametrize("count, warned", [(9, []), (10, ["grant"])])
def test_many_unwanted_effects_in_a_row_are_a_warning(badges: Badges, count: int, warned: list[str]) -> None:
    badges.options["give_up_if"] = lambda: True
    for number in range(1, count + 1):
        badges.issue(f"badge-{number}")

    badges.recover()

    status = badges.admin.status()
    assert (status.unwanted_in_a_row, status.failed_in_a_row, status.needs_operator) == (warned, [], False)


@pytest.mark.slow
def test_outage_stays_an_alarm_while_deadlines_end_its_effects(badges: Badges) -> None:
    badges.trouble = "down"
    for number in range(1, 11):
        assert not badges.admin.status().failed_in_a_row
        badges.issue(f"badge-{number}")
        badges.recover()
        badges.end(f"badge-{number}")
        assert badges.stop_reason() is None

    status = badges.admin.status()
    assert (status.needs_operator, status.failed_in_a_row, status.unwanted_in_a_row) == (True, ["grant"], [])
    assert "connection refused" in status.latest_errors["grant"]

    badges.trouble = ""
    badges.issue("badge-11")
    badges.recover()
    assert not badges.admin.status().needs_operator


def test_unwanted_effect_does_not_end_a_run_of_permanent_failures(badges: Badges) -> None:
    badges.options |= {"run": Stub(Boom("expired API key")), "permanent": Boom}
    for number in range(2, 12):
        badges.issue(f"badge-{number}")
    badges.end("badge-6")

    badges.recover()

    assert badges.admin.status().failed_in_a_row == ["grant"]


# After a restore


class RestoredBadges(Badges):
    """A service with one badge and a backup. It moves to the store under test when it is restored."""

    def __init__(self, open_journal: Callable[..., Journal], clock: Clock, folder: Path, path: Any) -> None:
        self._folder = folder
        self._open_journal = open_journal
        self._path = path
        super().__init__(open_journal(folder / "live", state=HAS_ENDED, logger=json_logger(folder / "old.log")), clock)
        self.issue()
        self.j.store.backup(folder / "backup")

    def restore(self, *, releases: bool = True) -> None:
        journal.restore(self._folder / "backup", self._path, clock=self.clock)
        self.j = self._open_journal(state=HAS_ENDED)
        self.j.admin.confirm_restored(logs=[self._folder / "old.log"], actor="ann", reason="restored")
        if releases:
            self.admin.release(give_up=True, **BY)
        self.wait(GRACE)
        self.sent.clear()
        self.handled.clear()


@pytest.fixture
def restored(open_journal: Callable[..., Journal], clock: Clock, tmp_path: Path, path: Any) -> RestoredBadges:
    return RestoredBadges(open_journal, clock, tmp_path, path)


@pytest.mark.parametrize("trouble", ["", "lost"])
def test_logged_idempotent_attempt_is_repeated_and_not_given_up(restored: RestoredBadges, trouble: str) -> None:
    restored.lookup = "vague"
    restored.add_handler()
    end_after(restored, trouble)
    restored.restore()
    restored.end()

    assert restored.stop_reason() is None

    assert (restored.sent, restored.open_doors, restored.handled) == (["grant", "welcome", "revoke"], set(), [])


@with_each_guarantee
@pytest.mark.parametrize("has_handler", [False, True])
@pytest.mark.parametrize("trouble", ["down", "hung"])
def test_lost_give_up_is_recorded_again_although_its_cause_is_lost_too(
    restored: RestoredBadges, idempotent: object, has_handler: bool, trouble: str
) -> None:
    restored.options["idempotent"] = idempotent
    if has_handler:
        restored.add_handler()
    end_after(restored, trouble)
    restored.wait(GRACE)
    restored.recover()
    restored.restore()

    assert (restored.stop_reason(), restored.sent) == (None, [])

    assert [entry.gave_up for entry in restored.j.store.history(grant_key())] == ["Unwanted"]
    assert (list(restored.j.unfinished()), len(restored.handled)) == ([], has_handler)


@pytest.mark.parametrize("has_handler", [False, True])
@pytest.mark.parametrize("cancelled, reason", [("badge-1", None), ("badge-2", "conflict")])
def test_lost_give_up_of_a_shared_key_applies_only_to_its_own_event(
    restored: RestoredBadges, has_handler: bool, cancelled: str, reason: str | None
) -> None:
    if cancelled != "badge-1":
        restored.j.recover("doors", intents=lambda _: [])
    restored.options["key"] = ("account", "ann")
    if has_handler:
        restored.add_handler()
    restored.issue(cancelled)
    restored.end(cancelled)
    restored.recover()
    restored.restore()

    assert restored.stop_reason() == reason

    assert (restored.sent, len(restored.handled)) == ([], has_handler and reason is None)


@pytest.mark.parametrize("has_handler", [False, True])
def test_cancelled_badge_that_is_resubmitted_gives_up_its_business_key_again(
    restored: RestoredBadges, has_handler: bool
) -> None:
    restored.recover()
    restored.options["key"] = ("account", "ann")
    if has_handler:
        restored.add_handler()
    restored.issue("badge-2")
    restored.end("badge-2")
    restored.recover()
    restored.restore(releases=False)

    def recover() -> Stop | None:
        return restored.j.recover(0, intents=restored.intents, stream="badge-2").stopped

    restored.issue("badge-2")
    stop = recover()
    assert stop is not None
    assert (stop.reason, getattr(stop.error, "reason", None)) == ("unresolved", "restored")
    restored.end("badge-2")

    assert (recover(), restored.sent, len(restored.handled)) == (None, ["revoke"], has_handler)
    assert [entry.gave_up for entry in restored.j.store.history(("account", "ann"))] == ["Unwanted"]


def test_lost_give_up_of_a_business_key_is_a_conflict_if_it_ran_out_of_time(restored: RestoredBadges) -> None:
    restored.recover()
    restored.options |= {"key": ("account", "ann"), "give_up_after": DAY}
    restored.trouble = "down"
    restored.issue("badge-2")
    for _ in range(3):
        restored.recover()
        restored.wait(DAY)
    restored.restore()
    restored.issue("badge-2")
    restored.end("badge-2")

    stop = restored.j.recover(0, intents=restored.intents, stream="badge-2").stopped

    assert (stop and stop.reason, restored.sent) == ("conflict", [])


def test_lost_give_up_of_a_business_key_is_a_conflict_for_an_intent_without_a_condition(
    restored: RestoredBadges,
) -> None:
    restored.recover()
    restored.options["key"] = ("account", "ann")
    restored.issue("badge-2")
    restored.end("badge-2")
    restored.recover()
    restored.restore()
    restored.options["give_up_if"] = None

    assert (restored.stop_reason(), restored.sent) == ("conflict", [])


def test_resubmitted_event_keeps_its_lost_give_up(restored: RestoredBadges) -> None:
    restored.recover()
    restored.issue("badge-2")
    restored.end("badge-2")
    restored.recover()
    restored.restore()
    restored.issue("badge-2")

    assert (restored.stop_reason(), restored.get_effect("badge-2").gave_up) == (None, "Unwanted")


@with_each_guarantee
@pytest.mark.parametrize("on_uncertain", [None, "continue"])
def test_lost_give_up_stays_in_doubt(restored: RestoredBadges, idempotent: object, on_uncertain: str | None) -> None:
    restored.options |= {"idempotent": idempotent, "on_uncertain": on_uncertain}
    restored.lookup = "vague"
    end_after(restored, "lost")
    restored.wait(GRACE)
    restored.recover()
    phase = restored.get_effect().phase
    restored.restore()

    restored.options["on_uncertain"] = "continue"
    restored.recover()

    effect = restored.admin.describe_effect(grant_key())
    assert effect is not None
    assert (effect.record.phase, effect.record.gave_up, effect.may_have_happened) == (phase, "Unwanted", True)
    assert restored.sent == []


def test_consumer_does_not_pass_a_lost_attempt_that_is_no_longer_wanted(restored: RestoredBadges) -> None:
    restored.options |= {"idempotent": False, "on_uncertain": "continue"}
    restored.lookup = "vague"
    end_after(restored, "lost")
    restored.restore()
    restored.end()

    assert (restored.stop_reason(), restored.sent) == ("uncertain", [])


def test_consumer_may_pass_a_logged_success_that_is_no_longer_wanted(restored: RestoredBadges) -> None:
    restored.options |= {"idempotent": False, "on_uncertain": "continue"}
    restored.lookup = "vague"
    end_after(restored, "")
    restored.restore()
    restored.end()

    assert (restored.stop_reason(), restored.open_doors) == (None, set())


def test_lookup_that_is_down_does_not_rule_out_a_lost_attempt(restored: RestoredBadges) -> None:
    restored.options["on_uncertain"] = "continue"
    restored.lookup = "down"
    restored.restore()
    restored.end()

    assert (restored.stop_reason(), restored.j.get_effect(grant_key())) == ("unresolved", None)


@pytest.mark.slow
def test_effect_does_not_give_up_on_what_it_saw_before_a_failover(postgres_url: str, clock: Clock) -> None:
    def fail_over() -> bool:
        mark_restored(postgres_url)
        return True

    with journal.open(postgres_url, create=True) as j:
        badges = Badges(j, clock)
        badges.issue()
        badges.options["give_up_if"] = Stub(fail_over, False)

        assert (badges.stop_reason(), j.get_effect(grant_key())) == ("unresolved", None)
