"""Effects after a confirmed restore: the window, and the old logs."""

import asyncio
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Accepted, Committed, Intent, NotPerformed, Uncertain
from journal._base.support.times import to_datetime
from journal._engine.effects.after_restore import logged_effects, lost_attempts
from tests.support.consumers import run_consumer
from tests.support.restores import Placed, Shop, clear, deny, refuse
from tests.support.threads import BackgroundCall

WEEK = 7 * 86_400


def test_retry_after_the_confirmation_is_uncertain_and_keeps_the_found_result(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    shop.j.effect("k", run=shop.send, reconcile=shop.find)
    assert (shop.sent, shop.doubt()) == (["mail"], ("found-after-restore", "mail"))


@pytest.mark.parametrize("has_logs", [False, True])
def test_found_result_is_accepted_if_it_is_logged_or_trusted(shop: Shop, has_logs: bool) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(
        logs=shop.logs if has_logs else (),
        without_logs=not has_logs,
        trust_lookups=not has_logs,
        actor="ann",
        reason="restored",
    )
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert shop.j.effect("k", run=shop.send, reconcile=shop.find) == Accepted("mail", "reconcile")


def test_logged_effect_without_a_lookup_is_uncertain_even_after_the_window(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(logs=shop.logs, look_up_for=0, actor="ann", reason="restored")
    assert shop.j.admin.status().lost_effects == 1
    shop.j.effect("k", run=shop.send)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert shop.j.admin.status().lost_effects == 0


def test_logged_success_is_uncertain_if_its_lookup_denies_it(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.effect("k", run=shop.send, reconcile=refuse)
    assert (shop.sent, shop.doubt()) == (["mail"], ("success-denied", None))
    assert shop.j.admin.status().lost_effects == 0


@pytest.mark.parametrize("window, requests", [(30, 1), (90, 2)])
def test_logged_idempotent_effect_runs_again_only_within_its_window(shop: Shop, window: int, requests: int) -> None:
    intents = [Intent("k", run=shop.send, idempotent=window)]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.recover(0, intents=lambda _: [Intent("new", run=lambda: 1), *intents])
    assert len(shop.sent) == requests


@pytest.mark.parametrize(
    "backup_has, policy",
    [("nothing", None), ("refusal", None), ("nothing", "retry"), ("refusal", "retry"), ("open attempt", "retry")],
)
def test_logged_success_of_an_intent_that_declares_nothing_is_uncertain(
    shop: Shop, backup_has: str, policy: Any
) -> None:
    def recover(run: Callable[[], object]) -> journal.Settled:
        return shop.j.recover(0, intents=lambda _: [Intent("k", run=run)], on_unresolved=policy)

    shop.j.append("orders", Placed(), op_id="1")
    if backup_has != "nothing":
        recover(refuse if backup_has == "refusal" else mock.Mock(side_effect=TimeoutError))
    shop.lose(lambda: recover(shop.send))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert "(uncertain)" in str(recover(shop.send).stopped)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    deny(shop)
    assert recover(shop.send).ran == 1


@pytest.mark.parametrize("now", [None, "retry"])
@pytest.mark.parametrize("then", [None, "retry"])
def test_logged_open_attempt_of_a_bare_intent_is_never_repeated(shop: Shop, then: Any, now: Any) -> None:
    intents = [Intent("k", run=mock.Mock(side_effect=[TimeoutError, "sent"]))]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents, on_unresolved=then))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    settled = shop.j.recover(0, intents=lambda _: intents, on_unresolved=now)

    assert (settled.ran, settled.uncertain) == (0, 1)


def test_logged_decline_of_a_repeated_bare_intent_is_no_certain_failure(shop: Shop) -> None:
    intents = [Intent("k", run=mock.Mock(side_effect=[TimeoutError, LookupError]), permanent=LookupError)]
    shop.lose(lambda: [shop.j.recover(0, intents=lambda _: intents, on_unresolved="retry") for _ in range(2)])
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    settled = shop.j.recover(0, intents=lambda _: intents)

    assert (settled.failed_permanently, settled.uncertain) == (0, 1)


def test_event_stops_if_a_step_gives_a_logged_effect_another_request(shop: Shop) -> None:
    def checkout(_event: Committed) -> list[Intent]:
        reference = shop.j.step("reference", lambda: uuid.uuid4().hex)
        return [Intent("pay", run=partial(shop.send, reference), request=reference, idempotent="forever")]

    shop.lose(lambda: shop.j.recover(0, intents=checkout))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert "(conflict)" in str(shop.j.recover(0, intents=checkout).stopped)
    assert len(shop.sent) == 1


@pytest.mark.parametrize("has_logs, phase", [(True, "uncertain"), (False, "accepted")])
def test_found_result_of_an_old_event_is_accepted_only_without_logs(shop: Shop, has_logs: bool, phase: str) -> None:
    intents = [Intent("k", run=shop.send, reconcile=lambda: "earlier mail")]
    shop.lose(lambda: shop.j.effect("earlier", run=shop.send))
    shop.j.recover(0, intents=lambda _: intents)
    assert list(shop.j.effects()) == []
    shop.j.admin.confirm_restored(
        logs=shop.logs if has_logs else (), without_logs=not has_logs, actor="ann", reason="restored"
    )
    shop.j.recover(0, intents=lambda _: intents)
    assert (shop.sent, [record.phase for record in shop.j.effects()]) == (["mail"], [phase])


def test_logged_intents_that_did_nothing_do_not_explain_a_found_result(shop: Shop) -> None:
    def fail() -> None:
        with pytest.raises(journal.EffectFailedError):
            shop.j.effect("refused", run=refuse)

    def check() -> None:
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        for key in ("refused", "new"):
            shop.j.effect(key, run=shop.send, reconcile=lambda: "earlier mail")
            assert shop.doubt(key) == ("found-after-restore", "earlier mail")

    shop.lose(fail)
    check()
    shop.restore()
    check()


def test_logged_refusal_of_an_idempotent_intent_does_not_explain_a_found_result(shop: Shop) -> None:
    def call(run: Callable[[], object]) -> None:
        intent = Intent("k", run=run, reconcile=lambda: "earlier mail", idempotent=WEEK)
        shop.j.recover(0, intents=lambda _: [intent])

    shop.lose(lambda: call(refuse))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    call(shop.send)
    assert shop.doubt() == ("found-after-restore", "earlier mail")


def test_window_can_end_and_be_reopened(shop: Shop) -> None:
    def looks_up() -> bool:
        return shop.j.effect(uuid.uuid4().hex, run=shop.send, reconcile=lambda: "found") == Uncertain()

    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert shop.j.admin.status().look_up_until == to_datetime(shop.clock() + WEEK * 10**9)
    shop.clock.advance(WEEK - 1)
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert looks_up()
    shop.clock.advance(1)
    assert not looks_up()
    shop.j.admin.confirm_restored(look_up_for=60, actor="ann", reason="restored")
    assert looks_up()
    shop.j.admin.confirm_restored(look_up_for=0, actor="ann", reason="restored")
    assert not looks_up()


def test_failed_confirmation_confirms_nothing_and_can_be_repeated(shop: Shop, tmp_path: Path) -> None:
    shop.lose(lambda: [shop.j.effect(key, run=shop.send) for key in "abc"])
    with pytest.raises(TypeError, match="list of paths"):
        shop.j.admin.confirm_restored(logs="old.log", actor="ann", reason="restored")
    with pytest.raises(ValueError, match="cannot read"):
        shop.j.admin.confirm_restored(logs=[*shop.logs, tmp_path / "missing.log"], actor="ann", reason="restored")
    with (
        mock.patch("journal._base.storage.PAGE_RECORDS", 2),
        mock.patch.object(logged_effects, "remember", partial(fail_in_last_batch, logged_effects.remember)),
        pytest.raises(RuntimeError),
    ):
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    status = shop.j.admin.status()
    assert (status.restore_unconfirmed, status.lost_effects) == (True, 2)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert not list(shop.j.store.verify())
    assert [shop.j.effect(key, run=shop.send) for key in "abc"] == [Uncertain()] * 3


def fail_in_last_batch(remember: Callable[..., Any], batch: list[Any], *arguments: Any) -> Any:
    if len(batch) == 1:
        raise RuntimeError
    return remember(batch, *arguments)


def test_recover_makes_no_further_commit_or_lookup_after_the_window(shop: Shop) -> None:
    lookup = mock.Mock(return_value=None)

    def commits(stream: str) -> int:
        shop.j.append(stream, Placed(), op_id="1")
        intents = [Intent((stream, n), run=shop.send, reconcile=lookup) for n in range(10)]
        kind = type(shop.j._store)
        with mock.patch.object(kind, "commit", autospec=True, side_effect=kind.commit) as commit:
            shop.j.recover(0, intents=lambda _: intents, stream=stream)
        return commit.call_count

    with mock.patch.object(lost_attempts, "Read", side_effect=AssertionError("an original journal needs no read")):
        assert commits("before") == 11
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    shop.clock.advance(WEEK)
    assert (commits("after"), lookup.call_count) == (11, 0)


def test_new_consumer_starts_at_the_end_of_the_backup_while_the_restore_is_unconfirmed(shop: Shop) -> None:
    def intents(event: journal.Committed) -> list[Intent]:
        shop.send(event.op_id)
        return []

    shop.lose()
    position = shop.j.append("orders", Placed(), op_id="again").position
    consumer = BackgroundCall(lambda: run_consumer(shop.j, "mail", intents=intents, start="end"))
    shop.j.wait_for_cursor("mail", position)
    shop.close()
    consumer.result()
    assert shop.sent == ["again"]


def test_logged_effects_of_a_consumer_and_a_direct_call_are_not_repeated(shop: Shop) -> None:
    def mails(event: Committed) -> list[Intent]:
        return [
            Intent(
                event.effect_key("mail"), run=partial(shop.send, event.op_id), idempotent=False, on_uncertain="continue"
            )
        ]

    def work() -> None:
        shop.j.append("orders", Placed(), op_id="ann")
        shop.j.recover("mails", intents=mails, start="beginning")
        shop.j.effect(("mail", "bob"), run=partial(shop.send, "bob"))

    shop.lose(work)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    work()
    assert shop.sent == ["saved", "ann", "bob"]
    assert [record.reason for record in shop.j.effects()] == ["result-lost"] * 3


def test_async_journal_confirms_with_logs(shop: Shop) -> None:
    async def confirm() -> None:
        async with journal.open_async(shop.location, clock=shop.clock) as j:
            await asyncio.to_thread(j.admin.confirm_restored, logs=shop.logs, actor="ann", reason="restored")

    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.close()
    asyncio.run(confirm())
    assert shop.j.effect("k", run=shop.send) == Uncertain()


def attempt(shop: Shop, run: Callable[[], object], *, window: int) -> None:
    shop.j.recover(0, intents=lambda _: [Intent("k", run=run, idempotent=window)])


def test_new_attempt_does_not_restart_the_window_of_a_logged_effect(shop: Shop) -> None:
    shop.lose(lambda: attempt(shop, shop.send, window=90))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    attempt(shop, lambda: 1 / 0, window=90)
    shop.clock.advance(60)
    attempt(shop, shop.send, window=90)
    assert shop.sent == ["mail"]


def test_logged_doubt_keeps_the_window_closed_at_the_next_restore(shop: Shop) -> None:
    shop.lose(lambda: attempt(shop, shop.send, window=30))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.logs[0].write_text("")
    shop.j.append("orders", Placed(), op_id="later")
    shop.back_up()
    attempt(shop, shop.send, window=30)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    attempt(shop, shop.send, window=90)
    assert shop.doubt() == ("result-lost", None)


def test_repeated_decision_of_an_operator_does_not_repeat_a_logged_effect(shop: Shop) -> None:
    def resend() -> None:
        assert shop.j.effect("k", run=shop.send) == Uncertain()
        deny(shop)
        shop.j.effect("k", run=shop.send)

    with pytest.raises(journal.JournalError):
        shop.j.effect("k", run=lambda: 1 / 0)
    shop.lose(resend)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    resend()
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    resend()
    assert shop.sent == ["mail", "mail"]


def test_logged_refusal_does_not_release_a_call_with_other_arguments(shop: Shop) -> None:
    provider = mock.Mock(side_effect=[NotPerformed("no"), "paid", "paid again"])

    def pay(reference: str) -> journal.Settled:
        return shop.j.recover(0, intents=lambda _: [Intent("k", run=provider, request=reference, idempotent="forever")])

    shop.lose(lambda: pay("first"))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    pay("second")
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert "(conflict)" in str(pay("first").stopped)
    assert provider.call_count == 2


def test_later_refusal_does_not_erase_a_logged_success(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    with pytest.raises(journal.EffectFailedError):
        shop.j.effect("k", run=refuse)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.effect("k", run=shop.send)
    assert shop.doubt() == ("result-lost", None)


def test_logs_that_are_added_later_report_a_repeat(shop: Shop) -> None:
    shop.lose(lambda: [shop.j.effect(key, run=shop.send) for key in "ab"])
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    shop.j.effect("a", run=shop.send)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert shop.logs[0].read_text().count("lost_effect_repeated") == 1

    admin = shop.j.admin
    assert admin.status().duplicates == 1
    assert admin.acknowledge("a", actor="ann", reason="apologized")
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert (admin.duplicates(), list(shop.j.store.verify())) == ([], [])


@pytest.mark.parametrize("allowed_by", ["denial and resolve", "resolve", "clear"])
def test_repeat_that_was_allowed_is_no_duplicate(shop: Shop, allowed_by: str) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    if allowed_by == "denial and resolve":
        shop.j.effect("k", run=shop.send, reconcile=refuse)
        deny(shop)
    elif allowed_by == "resolve":
        shop.j.effect("k", run=shop.send)
        deny(shop)
    else:
        shop.j.effect("k", run=shop.send, reconcile=shop.find)
        clear(shop)
    shop.j.effect("k", run=shop.send)

    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")

    assert (shop.sent, shop.j.admin.duplicates()) == (["mail", "mail"], [])
    assert "lost_effect_repeated" not in shop.logs[0].read_text()


@pytest.mark.parametrize("is_undone, reason", [(False, "result-lost"), (True, "success-denied")])
def test_lookup_is_repeated_if_the_idempotency_window_closes_meanwhile(
    shop: Shop, is_undone: bool, reason: str
) -> None:
    def find_slowly() -> None:
        shop.clock.advance(60)
        if is_undone:
            refuse()

    shop.lose(lambda: attempt(shop, shop.send, window=90))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    find = mock.Mock(side_effect=find_slowly)
    shop.j.recover(0, intents=lambda _: [Intent("k", run=shop.send, reconcile=find, idempotent=90)])
    assert (len(shop.sent), find.call_count, shop.doubt()) == (1, 2, (reason, None))


def test_doubt_before_the_logs_are_read_does_not_hide_a_logged_success(shop: Shop) -> None:
    def back_up_and_send() -> str:
        shop.back_up()
        return shop.send()

    shop.j.effect("k", run=back_up_and_send)
    shop.restore()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert shop.j.effect("k", run=shop.send) == Uncertain()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    deny(shop)
    shop.j.effect("k", run=shop.send)
    assert shop.sent == ["mail"]
    assert shop.doubt() == ("result-lost", None)


def test_logged_refusal_does_not_restart_the_window_of_an_earlier_attempt(shop: Shop) -> None:
    provider = mock.Mock(side_effect=[TimeoutError, NotPerformed("no"), TimeoutError, "paid again"])

    def try_twice() -> None:
        attempt(shop, provider, window=3600)
        shop.clock.advance(2000)
        attempt(shop, provider, window=3600)

    shop.lose(try_twice)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    try_twice()
    assert (provider.call_count, [record.phase for record in shop.j.effects()]) == (3, ["uncertain"])


def test_refused_repeat_of_a_logged_success_may_have_happened_without_a_window(shop: Shop) -> None:
    provider = mock.Mock(side_effect=["paid", NotPerformed("no")])
    intents = [Intent("k", run=provider, idempotent="forever")]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.recover(0, intents=lambda _: intents)
    detail = shop.j.admin.describe_effect("k")
    assert detail is not None
    assert (provider.call_count, detail.may_have_happened) == (2, True)


def test_effect_reads_the_restore_once(shop: Shop) -> None:
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    with mock.patch.object(lost_attempts, "review", wraps=lost_attempts.review) as review:
        shop.j.effect("k", run=shop.send)
    assert (shop.sent, review.call_count) == (["mail"], 1)


@pytest.mark.parametrize("decide, is_row_saved", [(deny, False), (deny, True), (clear, False)])
def test_logged_decision_of_an_operator_overrules_a_logged_success(
    shop: Shop, decide: Callable[[Shop], None], is_row_saved: bool
) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    if is_row_saved:
        shop.back_up()
    shop.j.effect("k", run=shop.send)
    decide(shop)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    shop.j.effect("k", run=shop.send, reconcile=lambda: "earlier mail")
    assert shop.doubt() == ("found-after-restore", "earlier mail")


@pytest.mark.parametrize("clears_first", [False, True])
def test_repeated_clearing_does_not_repeat_a_logged_effect(shop: Shop, clears_first: bool) -> None:
    def resend() -> None:
        clear(shop)
        shop.j.effect("k", run=shop.send)

    shop.j.effect("k", run=lambda: "bounced")
    shop.lose(resend)
    if clears_first:
        clear(shop)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    resend()
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))


@pytest.mark.parametrize("options", [{"idempotent": False}, {"idempotent": 30}])
def test_logs_that_are_added_after_a_refused_attempt_prevent_a_repeat(shop: Shop, options: dict[str, Any]) -> None:
    def call(run: Callable[[], object]) -> None:
        shop.j.recover(0, intents=lambda _: [Intent("k", run=run, **options)])

    shop.lose(lambda: call(shop.send))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    call(refuse)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    call(shop.send)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    deny(shop)
    call(refuse)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    call(shop.send)
    assert shop.sent == ["mail", "mail"]
