"""The queries and actions of `Admin`."""

import contextlib
from typing import Any

import pytest

import journal
from journal import Accepted, App, EffectUnresolvedError, NotPerformed, Uncertain
from journal.admin import Admin
from journal.errors import EffectConflictError, JobConflictError, JobNotFoundError
from tests.support.apps import Crash, Service, by_order
from tests.support.journals import leave_failed, leave_open, leave_uncertain
from tests.support.mailer import BY, Mailer
from tests.support.stubs import Boom, Stub
from tests.support.threads import wait_until

MAIL = ("mail", "bob")
LOST = NotPerformed("not in the provider's log")


def test_status_shows_the_backlog_and_its_age(mailer: Mailer) -> None:
    for name in "abcd":
        mailer.submit(name, "wait:approval")
        mailer.clock.advance(10)
    for name in "ac":
        mailer.admin.cancel("fulfil", name, **BY)
    status = mailer.admin.status()
    assert (status.pending, status.backlog_seconds, status.needs_operator) == (2, 30, False)
    mailer.recover()
    status = mailer.admin.status()
    assert (status.pending, status.waiting, status.backlog_seconds) == (0, 2, 0)
    mailer.clock.advance(65)
    assert mailer.admin.status().backlog_seconds == 5


def test_failure_needs_an_operator_only_while_its_job_is_parked(mailer: Mailer) -> None:
    mailer.run("a", "mail:bob", failure=ConnectionRefusedError)
    assert not mailer.admin.status().needs_operator
    mailer.recover(1, ConnectionRefusedError)
    status = mailer.admin.status()
    assert (status.needs_operator, status.to_retry, status.uncertain) == (True, 1, 0)
    for action in (mailer.admin.retry, mailer.admin.cancel):
        assert action("fulfil", "a", **BY)
        assert not mailer.admin.status().needs_operator
    retried, cancelled = (entry.fields for entry in mailer.admin.job("fulfil", "a").timeline[-2:])
    assert (retried["actor"], retried["note"]) == (cancelled["actor"], cancelled["reason"]) == ("ann", "ticket 7")


def test_attention_lists_low_level_effects_until_they_are_resolved() -> None:
    with journal.open(":memory:") as j:
        admin, key = Admin(j), j.append("orders", {"to": "bob"}, op_id="7").effect_key("mail")
        leave_uncertain(j, key)
        leave_open(j, "open")
        leave_failed(j, "failed")
        assert j.run_effect("running", lambda: admin.status().uncertain) == 2
        assert [(each.op_id, each.data) for each in admin.attention(prefix=("orders",))] == [("7", {"to": "bob"})]
        assert [each.record.key for each in admin.attention(after="failed", limit=1)] == ["open"]
        for effect in admin.attention():
            admin.resolve(effect.record.key, Uncertain(), **BY)
        assert not admin.status().needs_operator
        assert j.history(key)[-1].reason == "ticket 7 (by ann)"


@pytest.mark.parametrize("limit", [1, 4, 50])
def test_pages_list_each_job_once_newest_first(mailer: Mailer, limit: int) -> None:
    audit: Any = mailer.app.handler(name="audit")(lambda order: None)
    for number in range(12):
        audit.submit(number, id=str(number))
        (mailer.run if number < 8 else mailer.submit)(str(number), *["wait:approval"][: number % 3])
    page = mailer.admin.jobs(limit=limit)
    found = list(page.jobs)
    while page.next:
        page = mailer.admin.jobs(limit=limit, after=page.next)
        found += page.jobs
    assert [(job.id, job.handler) for job in found] == [
        (str(n), name) for n in range(11, -1, -1) for name in ("fulfil", "audit")
    ]
    assert [job.id for job in mailer.admin.jobs(handler="fulfil", status="completed").jobs] == ["6", "3", "0"]
    assert [job.handler for job in mailer.admin.jobs(id="1", status="waiting").jobs] == ["fulfil"]


def test_timeline_has_exactly_the_records_of_the_job(mailer: Mailer) -> None:
    mailer.run("a", "quote:x", "mail:bob", "wait:approval")
    assert mailer.admin.deliver("fulfil", "a", "approval", True, **BY)
    mailer.recover()
    records = [entry for entry in mailer.app.journal.log() if entry.kind != "private"]
    mailer.run("b", "mail:eve")
    detail = mailer.admin.job("fulfil", "a")
    assert detail.timeline == records
    assert [effect.arguments for effect in detail.effects] == [{"to": "bob", "text": "hello"}]


def test_activity_counts_jobs_per_interval(mailer: Mailer, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "abc":
        mailer.submit(name)
        mailer.clock.advance(10)
    mailer.admin.cancel("fulfil", "a", **BY)
    mailer.recover()
    series = mailer.admin.activity(30, points=3)
    assert [(each.submitted, each.completed, each.cancelled, each.unfinished) for each in series] == [
        (1, 0, 0, 2),
        (1, 0, 0, 3),
        (0, 2, 1, 0),
    ]
    for name in "de":
        mailer.submit(name)
        mailer.clock.advance(10)
    monkeypatch.setattr("journal.admin._reports.overview.ACTIVITY_JOBS_MAX", 4)
    (shortened,) = mailer.admin.activity(points=1)
    assert (shortened.end - shortened.start, shortened.submitted) == (40e9, 3)


def test_invalid_request_changes_nothing(mailer: Mailer) -> None:
    mailer.run("a", "secret:bob", "letter:bob", failure=TimeoutError)
    admin, before = mailer.admin, mailer.content()
    requests: list[Any] = [
        (JobNotFoundError, lambda: admin.cancel("fulfil", "b", **BY)),
        (JobConflictError, lambda: admin.cancel("fulfil", "a", expected_position=0, **BY)),
        (JobConflictError, lambda: admin.retry("fulfil", "a", expected_position=2, **BY)),
        (JobConflictError, lambda: admin.deliver("fulfil", "a", "x", expected_position=2, **BY)),
        (EffectConflictError, lambda: admin.resolve(("letter", "bob"), LOST, expected_position=2, **BY)),
        (EffectConflictError, lambda: admin.resolve(("secret", "bob"), LOST, resend=True, **BY)),
        (EffectConflictError, lambda: admin.resolve("unknown", LOST, **BY)),
        (EffectConflictError, lambda: admin.erase_effect("unknown", **BY)),
        (ValueError, lambda: admin.resolve(("letter", "bob"), Uncertain(), resend=True, **BY)),
        (ValueError, lambda: admin.cancel("fulfil", "a", actor="ann", reason="")),
        (ValueError, lambda: admin.retire("unknown", **BY)),
        (ValueError, lambda: admin.erase_stream("unknown", **BY)),
        (ValueError, lambda: admin.jobs(status="stuck")),
        (ValueError, lambda: admin.jobs(after="x")),
    ]
    for error, request in requests:
        with pytest.raises(error):
            request()
    assert mailer.content() == before


@pytest.mark.parametrize("failure", [None, TimeoutError, ConnectionRefusedError, Crash])
def test_resend_makes_exactly_one_attempt(mailer: Mailer, failure: Any) -> None:
    mailer.run("a", "mail:bob", failure=TimeoutError)
    mailer.admin.resolve(MAIL, LOST, resend=True, **BY)
    with contextlib.suppress(Crash):
        mailer.recover(0, failure)
    mailer.recover(3_600)
    mailer.recover(3_600)
    assert mailer.attempts == ["bob", "bob"]
    assert mailer.admin.status().needs_operator == (failure is not None)


@pytest.mark.parametrize("actions", [["letter:bob"], ["mail:bob", "wait:approval"]])
def test_two_workers_resend_once_for_an_unfinished_job(mailer: Mailer, actions: list[str]) -> None:
    job = mailer.run("a", *actions, failure=TimeoutError)
    (effect,) = mailer.admin.attention()
    mailer.failure = None
    mailer.admin.resolve(effect.record.key, LOST, resend=True, **BY)
    with mailer.app.worker(), mailer.app.worker():
        job.deliver("approval")
        job.result(10)
        wait_until(lambda: mailer.app.journal.history(effect.record.key)[-1].phase == "accepted")
    assert mailer.attempts == ["bob", "bob"]


def test_later_resolution_withdraws_a_resend(mailer: Mailer) -> None:
    mailer.run("a", "mail:bob", failure=TimeoutError)
    mailer.admin.resolve(MAIL, LOST, resend=True, **BY)
    mailer.admin.resolve(MAIL, LOST, **BY)
    mailer.recover()
    assert mailer.attempts == ["bob"]


def test_direct_call_is_resent_from_its_stored_arguments(deploy: Any) -> None:
    service: Service = deploy()
    with pytest.raises(EffectUnresolvedError):
        service.finish(service.effect(lambda order: 1 / 0, once_per=by_order)(7))
    service = deploy()
    service.app.effect(name="charge", once_per=by_order)(lambda order, added: None)
    admin = Admin(service.app.journal)
    admin.resolve(("charge", 7), LOST, resend=True, **BY)
    service.recover(0, 3_600)
    assert "no longer fit" in str(admin.attention()[0].record.error)
    admin.resolve(("charge", 7), LOST, resend=True, expected_position=admin.attention()[0].record.position, **BY)
    service = deploy()
    service.effect(lambda order: order + 1, once_per=by_order)
    service.recover()
    assert service.record(("charge", 7)).proof == 8


def test_submitting_to_a_retired_handler_is_refused(mailer: Mailer) -> None:
    mailer.admin.retire("fulfil", **BY)
    with pytest.raises(ValueError, match="is retired"):
        mailer.submit("a")

    mailer.app.close()  # The next use registers the handler again.
    assert mailer.submit("a").info().status == "pending"


def test_retired_handler_no_longer_blocks_a_reset(mailer: Mailer) -> None:
    mailer.run("a", "wait:approval")
    with mailer.app.worker(), pytest.raises(ValueError, match="is used by process"):
        mailer.admin.retire("fulfil", **BY)
    mailer.submit("b")
    mailer.app.close()
    with contextlib.closing(App(mailer.location)) as app, app.worker():
        assert Admin(app.journal).retire("fulfil", **BY) == 2
        assert app.journal.reset("fulfil") == 2


def test_resend_after_clear_uses_the_new_arguments(service: Service) -> None:
    sent, outcome = [], Stub(1, Boom(), 2)

    def send(order: str) -> Any:
        sent.append(order)
        return outcome()

    handler = service.calling(service.effect(send, name="mail", once_per=lambda: "bob", on_uncertain="continue"))
    admin = Admin(service.app.journal)
    for text in ("wrong", "corrected"):
        admin.journal.clear_effect(MAIL, reason="start again")
        handler.submit(text, id=text)
        service.recover()
    assert [effect.arguments for effect in admin.attention()] == [{"order": "corrected"}]
    admin.resolve(MAIL, LOST, resend=True, **BY)
    service.recover()
    assert sent == ["wrong", "corrected", "corrected"]


@pytest.mark.parametrize("options", [{"permanent": Boom}, {"on_uncertain": "raise"}])
def test_resend_runs_if_the_parked_job_replays_the_old_outcome(service: Service, options: Any) -> None:
    send = Stub(Boom(), "sent")
    mail, unlock = (
        service.effect(send, name="mail", once_per=by_order, **options),
        service.effect(Stub(1), name="unlock"),
    )

    async def fulfil(order: Any) -> None:
        try:
            await mail("bob")
        finally:
            await unlock(order)

    service.job(fulfil)
    assert service.recover().parked == 1
    Admin(service.app.journal).resolve(MAIL, LOST, resend=True, **BY)
    service.recover()
    assert (send.count, service.record(MAIL).proof) == (2, "sent")


def test_direct_call_that_a_worker_finds_not_performed_needs_an_operator(service: Service) -> None:
    mail = service.effect(Stub(Boom(), "sent"), Stub(LOST), name="mail", once_per=by_order, grace=0)
    with pytest.raises(EffectUnresolvedError):
        service.finish(mail("bob"))
    service.recover()
    admin = Admin(service.app.journal)
    assert [(effect.record.phase, effect.can_resend) for effect in admin.attention()] == [("failed", True)]
    assert admin.resolve_all("mail", [admin.attention()[0].record.position], Accepted("sent"), **BY).skipped == 1
    assert admin.status().needs_operator
    admin.resolve(MAIL, LOST, **BY)
    assert not admin.status().needs_operator
