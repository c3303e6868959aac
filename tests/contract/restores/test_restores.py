"""Effects after a confirmed restore: the window, and the old logs."""

import asyncio
import contextlib
import uuid
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Accepted, Intent, NotPerformed, Uncertain
from journal._core.effects.restore import logged_effects, lost_attempts
from journal._store import CONFIRMATIONS_KEY, HOLD_NOTICES, LOGGED_EFFECTS, LOGGED_GROUPS, RESTORED_KEY
from journal.admin import Admin
from tests.support.restores import Placed, Shop, clear, deny, refuse
from tests.support.threads import BackgroundCall

WEEK = 7 * 86_400


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def shop(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Shop]:
    target = request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "first"
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [target, tmp_path / "second"])


def test_retry_after_the_confirmation_is_uncertain_and_keeps_the_found_result(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(without_logs=True)
    shop.j.effect("k", run=shop.send, reconcile=shop.find)
    assert (shop.sent, shop.doubt()) == (["mail"], ("found-after-restore", "mail"))


@pytest.mark.parametrize("has_logs", [False, True])
def test_found_result_is_accepted_if_it_is_logged_or_trusted(shop: Shop, has_logs: bool) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(logs=shop.logs if has_logs else (), without_logs=not has_logs, trust_lookups=not has_logs)
    shop.j.confirm_restored(without_logs=True)
    assert shop.j.effect("k", run=shop.send, reconcile=shop.find) == Accepted("mail", "reconcile")


def test_logged_effect_without_a_lookup_is_uncertain_even_after_the_window(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(logs=shop.logs, look_up_for=0)
    assert Admin(shop.j).status().lost_effects == 1
    shop.j.effect("k", run=shop.send)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    shop.j.confirm_restored(logs=shop.logs)
    assert Admin(shop.j).status().lost_effects == 0


def test_logged_success_is_uncertain_if_its_lookup_denies_it(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(logs=shop.logs)
    shop.j.effect("k", run=shop.send, reconcile=refuse)
    assert (shop.sent, shop.doubt()) == (["mail"], ("success-denied", None))
    assert Admin(shop.j).status().lost_effects == 0


@pytest.mark.parametrize("window, requests", [(30, 1), (90, 2)])
def test_logged_idempotent_effect_runs_again_only_within_its_window(shop: Shop, window: int, requests: int) -> None:
    intents = [Intent("k", run=shop.send, idempotent=window)]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents))
    shop.j.confirm_restored(logs=shop.logs)
    shop.j.recover(0, intents=lambda _: [Intent("new", run=lambda: 1), *intents])
    assert len(shop.sent) == requests


@pytest.mark.parametrize("backup_has", ["nothing", "refusal", "open attempt"])
def test_logged_success_of_an_intent_that_declares_nothing_is_uncertain(shop: Shop, backup_has: str) -> None:
    def recover(run: Callable[[], object]) -> journal.Settled:
        return shop.j.recover(0, intents=lambda _: [Intent("k", run=run)])

    shop.j.append("orders", Placed(), op_id="1")
    if backup_has != "nothing":
        recover(refuse if backup_has == "refusal" else mock.Mock(side_effect=TimeoutError))
    shop.lose(lambda: recover(shop.send))
    shop.j.confirm_restored(logs=shop.logs)

    assert "(uncertain)" in str(recover(shop.send).stopped)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    deny(shop)
    assert recover(shop.send).ran == 1


def test_logged_open_attempt_of_an_intent_that_declares_nothing_is_repeated(shop: Shop) -> None:
    intents = [Intent("k", run=mock.Mock(side_effect=[TimeoutError, "sent"]))]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents))
    shop.j.confirm_restored(logs=shop.logs)
    assert shop.j.recover(0, intents=lambda _: intents).ran == 1


def test_job_parks_if_a_step_gives_a_logged_call_other_arguments(shop: Shop) -> None:
    app = shop.app
    new_id = app.step(name="new_id")(lambda: uuid.uuid4().hex)
    pay = app.effect(name="pay", idempotent="forever")(lambda reference: shop.send(f"pay {reference}"))
    checkout: Any = app.handler(name="checkout")(lambda _: pay(new_id()))
    shop.lose(lambda: (checkout.submit(Placed(), id="7"), app.recover()))
    shop.j.confirm_restored(logs=shop.logs)
    checkout.submit(Placed(), id="7")
    app.recover()
    assert (len(shop.sent), [job.status for job in app.jobs()]) == (1, ["parked"])


def test_job_parks_if_the_lookup_of_its_second_equal_call_finds_a_result(shop: Shop) -> None:
    app = shop.app
    remind = app.effect(name="remind")(lambda to: shop.send(to.lower()))
    remind.reconcile(lambda to: to if to in shop.sent else None)
    dun: Any = app.handler(name="dun")(lambda _: [remind("ann"), remind("ann")])
    dun.submit(Placed(), id="1")
    shop.lose()
    shop.j.confirm_restored(without_logs=True)
    app.recover()
    assert (shop.sent, [job.status for job in app.jobs()]) == (["ann"], ["parked"])


@pytest.mark.parametrize("route", ["job", "reaction"])
@pytest.mark.parametrize("has_logs, status", [(True, "parked"), (False, "completed")])
def test_job_holds_a_found_result_until_the_confirmation(shop: Shop, route: str, has_logs: bool, status: str) -> None:
    app = shop.app
    mail = app.effect(name="mail")(lambda: shop.send("second mail"))
    mail.reconcile(lambda: "earlier mail")
    if route == "job":
        notify: Any = app.handler(name="notify")(lambda _: mail())
        notify.submit(Placed(), id="1")
    else:
        app.reaction(Placed, name="notify", start="beginning")(lambda _: mail())
    shop.lose(lambda: shop.j.effect("earlier", run=shop.send))
    app.recover()
    assert [job.status for job in app.jobs()] == ["waiting"]
    shop.j.confirm_restored(logs=shop.logs if has_logs else (), without_logs=not has_logs)
    app.recover()
    assert (shop.sent, [job.status for job in app.jobs()]) == (["mail"], [status])


def test_logged_intents_that_did_nothing_do_not_explain_a_found_result(shop: Shop) -> None:
    def fail() -> None:
        with pytest.raises(journal.EffectFailedError):
            shop.j.effect("refused", run=refuse)

    def check() -> None:
        shop.j.confirm_restored(logs=shop.logs)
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
    shop.j.confirm_restored(logs=shop.logs)
    call(shop.send)
    assert shop.doubt() == ("found-after-restore", "earlier mail")


def test_window_can_end_and_be_reopened(shop: Shop) -> None:
    def looks_up() -> bool:
        return shop.j.effect(uuid.uuid4().hex, run=shop.send, reconcile=lambda: "found") == Uncertain()

    shop.lose()
    shop.j.confirm_restored(without_logs=True)
    assert Admin(shop.j).status().look_up_until == shop.clock() + WEEK * 10**9
    shop.clock.advance(WEEK - 1)
    shop.j.confirm_restored(without_logs=True)
    assert looks_up()
    shop.clock.advance(1)
    assert not looks_up()
    shop.j.confirm_restored(look_up_for=60)
    assert looks_up()
    shop.j.confirm_restored(look_up_for=0)
    assert not looks_up()


def test_failed_confirmation_confirms_nothing_and_can_be_repeated(shop: Shop, tmp_path: Path) -> None:
    shop.lose(lambda: [shop.j.effect(key, run=shop.send) for key in "abc"])
    with pytest.raises(TypeError, match="list of paths"):
        shop.j.confirm_restored(logs="old.log")
    with pytest.raises(ValueError, match="cannot read"):
        shop.j.confirm_restored(logs=[*shop.logs, tmp_path / "missing.log"])
    with (
        mock.patch("journal._store.PAGE_RECORDS", 2),
        mock.patch.object(logged_effects, "remember", partial(fail_in_last_batch, logged_effects.remember)),
        pytest.raises(RuntimeError),
    ):
        shop.j.confirm_restored(logs=shop.logs)
    status = Admin(shop.j).status()
    assert (status.restore_unconfirmed, status.lost_effects) == (True, 2)
    shop.j.confirm_restored(logs=shop.logs)
    assert not list(shop.j.verify())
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
    shop.j.confirm_restored(without_logs=True)
    shop.clock.advance(WEEK)
    assert (commits("after"), lookup.call_count) == (11, 0)


def test_new_consumer_starts_at_the_end_of_the_backup_while_the_restore_is_unconfirmed(shop: Shop) -> None:
    def intents(event: journal.Committed) -> list[Intent]:
        shop.send(event.op_id)
        return []

    shop.lose()
    position = shop.j.append("orders", Placed(), op_id="again").position
    consumer = BackgroundCall(lambda: shop.j.consume("mail", intents=intents, start="end"))
    shop.j.wait_for_cursor("mail", position)
    shop.app.close()
    consumer.result()
    assert shop.sent == ["again"]


def test_logged_effects_of_a_reaction_and_a_direct_call_are_not_repeated(shop: Shop) -> None:
    app = shop.app
    mail = app.effect(name="mail", once_per=lambda to: to)(lambda to: shop.send(to.lower()))
    app.reaction(Placed, name="confirm", start="beginning")(lambda event: mail(event.op_id))

    def work() -> None:
        shop.j.append("orders", Placed(), op_id="ann")
        app.recover()
        mail("bob")

    shop.lose(work)
    shop.j.confirm_restored(logs=shop.logs)
    with pytest.raises(journal.EffectUncertainError):
        work()
    assert sorted(shop.sent) == ["ann", "bob", "saved"]
    assert [job.status for job in app.jobs()] == ["parked", "parked"]


def test_async_journal_confirms_with_logs(shop: Shop) -> None:
    async def confirm() -> None:
        async with journal.open_async(shop.location, clock=shop.clock) as j:
            await j.confirm_restored(logs=shop.logs)

    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.app.close()
    asyncio.run(confirm())
    assert shop.j.effect("k", run=shop.send) == Uncertain()


def attempt(shop: Shop, run: Callable[[], object], *, window: int) -> None:
    shop.j.recover(0, intents=lambda _: [Intent("k", run=run, idempotent=window)])


def test_new_attempt_does_not_restart_the_window_of_a_logged_effect(shop: Shop) -> None:
    shop.lose(lambda: attempt(shop, shop.send, window=90))
    shop.j.confirm_restored(logs=shop.logs)
    attempt(shop, lambda: 1 / 0, window=90)
    shop.clock.advance(60)
    attempt(shop, shop.send, window=90)
    assert shop.sent == ["mail"]


def test_logged_doubt_keeps_the_window_closed_at_the_next_restore(shop: Shop) -> None:
    shop.lose(lambda: attempt(shop, shop.send, window=30))
    shop.j.confirm_restored(logs=shop.logs)
    shop.logs[0].write_text("")
    shop.j.append("orders", Placed(), op_id="later")
    shop.back_up()
    attempt(shop, shop.send, window=30)
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)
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
    shop.j.confirm_restored(logs=shop.logs)
    resend()
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    resend()
    assert shop.sent == ["mail", "mail"]


def test_logged_refusal_does_not_release_a_call_with_other_arguments(shop: Shop) -> None:
    app, references = shop.app, ["refused", "paid"]
    pay = app.effect(name="pay", idempotent="forever")(lambda reference: provider(reference))  # noqa: PLW0108
    provider = mock.Mock(side_effect=[NotPerformed("no"), "paid", "paid again"])
    checkout: Any = app.handler(name="checkout")(lambda _: pay(references[0]))
    checkout.submit(Placed(), id="7")
    shop.lose(app.recover)
    shop.j.confirm_restored(without_logs=True)
    references.reverse()
    app.recover()
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)
    references.reverse()
    app.recover()
    assert (provider.call_count, [job.status for job in app.jobs()]) == (2, ["parked"])


def test_later_refusal_does_not_erase_a_logged_success(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(without_logs=True)
    with pytest.raises(journal.EffectFailedError):
        shop.j.effect("k", run=refuse)
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)
    shop.j.effect("k", run=shop.send)
    assert shop.doubt() == ("result-lost", None)


def test_logs_that_are_added_later_report_a_repeat(shop: Shop) -> None:
    shop.lose(lambda: [shop.j.effect(key, run=shop.send) for key in "ab"])
    shop.j.confirm_restored(without_logs=True)
    shop.j.effect("a", run=shop.send)
    shop.j.confirm_restored(logs=shop.logs)
    assert shop.logs[0].read_text().count("lost_effect_repeated") == 1

    admin = Admin(shop.j)
    assert admin.status().duplicates == 1
    assert admin.acknowledge("a", actor="ann", reason="apologized")
    shop.j.confirm_restored(logs=shop.logs)
    assert (admin.duplicates(), list(shop.j.verify())) == ([], [])


@pytest.mark.parametrize("allowed_by", ["denial and resolve", "resolve", "clear"])
def test_repeat_that_was_allowed_is_no_duplicate(shop: Shop, allowed_by: str) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(logs=shop.logs)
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

    shop.j.confirm_restored(logs=shop.logs)

    assert (shop.sent, Admin(shop.j).duplicates()) == (["mail", "mail"], [])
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
    shop.j.confirm_restored(logs=shop.logs)
    find = mock.Mock(side_effect=find_slowly)
    shop.j.recover(0, intents=lambda _: [Intent("k", run=shop.send, reconcile=find, idempotent=90)])
    assert (len(shop.sent), find.call_count, shop.doubt()) == (1, 2, (reason, None))


def test_doubt_before_the_logs_are_read_does_not_hide_a_logged_success(shop: Shop) -> None:
    def back_up_and_send() -> str:
        shop.j.backup(shop._backup)
        return shop.send()

    shop.j.effect("k", run=back_up_and_send)
    shop.restore()
    shop.j.confirm_restored(without_logs=True)
    assert shop.j.effect("k", run=shop.send) == Uncertain()
    shop.j.confirm_restored(logs=shop.logs)
    deny(shop)
    shop.j.effect("k", run=shop.send)
    assert shop.sent == ["mail"]
    assert shop.doubt() == ("result-lost", None)


def test_logged_refusal_does_not_restart_the_window_of_an_earlier_attempt(shop: Shop) -> None:
    app = shop.app
    provider = mock.Mock(side_effect=[TimeoutError, NotPerformed("no"), TimeoutError, "paid again"])
    pay = app.effect(name="pay", idempotent=timedelta(hours=1))(lambda: provider("order"))
    checkout: Any = app.handler(name="checkout")(lambda _: pay())

    def try_twice() -> None:
        app.recover()
        shop.clock.advance(2000)
        app.recover()

    checkout.submit(Placed(), id="7")
    shop.lose(try_twice)
    shop.j.confirm_restored(logs=shop.logs)
    try_twice()
    assert (provider.call_count, [job.status for job in app.jobs()]) == (3, ["parked"])


def test_refused_repeat_of_a_logged_success_may_have_happened_without_a_window(shop: Shop) -> None:
    provider = mock.Mock(side_effect=["paid", NotPerformed("no")])
    intents = [Intent("k", run=provider, idempotent="forever")]
    shop.lose(lambda: shop.j.recover(0, intents=lambda _: intents))
    shop.j.confirm_restored(logs=shop.logs)
    shop.j.recover(0, intents=lambda _: intents)
    detail = Admin(shop.j).effect("k")
    assert detail is not None
    assert (provider.call_count, detail.may_have_happened) == (2, True)


@pytest.mark.parametrize("shop", ["lmdb"], indirect=True)  # The original journal is always a file.
def test_journal_that_was_never_restored_reads_nothing_about_restores(shop: Shop) -> None:
    mail = shop.app.effect(name="mail", once_per=lambda what: what)(shop.send)
    notify: Any = shop.app.handler(name="notify")(lambda _: mail("in a job"))
    notify.submit(Placed(), id="1")
    store = shop.j._store
    with (
        mock.patch.object(store, "get", wraps=store.get) as get,
        mock.patch.object(store, "scan", wraps=store.scan) as scan,
    ):
        shop.app.recover()
        mail("direct")
    keys = [key for call in get.call_args_list for key in call.args[0]]
    keys += [call.args[0] for call in scan.call_args_list]
    assert shop.sent == ["in a job", "direct"]
    assert keys
    assert [
        key
        for key in keys
        if key.startswith((RESTORED_KEY, CONFIRMATIONS_KEY, HOLD_NOTICES, LOGGED_EFFECTS, LOGGED_GROUPS))
    ] == []


def test_effect_of_a_job_reads_the_restore_once(shop: Shop) -> None:
    mail = shop.app.effect(name="mail")(shop.send)
    notify: Any = shop.app.handler(name="notify")(lambda _: mail())
    shop.lose()
    shop.j.confirm_restored(without_logs=True)
    notify.submit(Placed(), id="1")
    with mock.patch.object(lost_attempts, "review", wraps=lost_attempts.review) as review:
        shop.app.recover()
    assert (shop.sent, review.call_count) == (["mail"], 1)


@pytest.mark.parametrize("decide, is_row_saved", [(deny, False), (deny, True), (clear, False)])
def test_logged_decision_of_an_operator_overrules_a_logged_success(
    shop: Shop, decide: Callable[[Shop], None], is_row_saved: bool
) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    shop.j.confirm_restored(logs=shop.logs)
    if is_row_saved:
        shop.back_up()
    shop.j.effect("k", run=shop.send)
    decide(shop)
    shop.restore()
    shop.j.confirm_restored(logs=shop.logs)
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
    shop.j.confirm_restored(logs=shop.logs)
    resend()
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))


@pytest.mark.parametrize("options", [{"idempotent": False}, {"idempotent": 30}])
def test_logs_that_are_added_after_a_refused_attempt_prevent_a_repeat(shop: Shop, options: dict[str, Any]) -> None:
    def call(run: Callable[[], object]) -> None:
        shop.j.recover(0, intents=lambda _: [Intent("k", run=run, **options)])

    shop.lose(lambda: call(shop.send))
    shop.j.confirm_restored(without_logs=True)
    call(refuse)
    shop.j.confirm_restored(logs=shop.logs)
    call(shop.send)
    assert (shop.sent, shop.doubt()) == (["mail"], ("result-lost", None))
    deny(shop)
    call(refuse)
    shop.j.confirm_restored(logs=shop.logs)
    call(shop.send)
    assert shop.sent == ["mail", "mail"]
