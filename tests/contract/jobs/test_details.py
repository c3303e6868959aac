"""Small rules of the job layer that mutation runs have shown no other test to check."""

import asyncio
from typing import Any
from unittest import mock

import pytest

from journal import App, EffectUnresolvedError, NotPerformed
from journal._core.jobs.lanes import Share
from journal._core.jobs.late_successes import is_duplicate
from journal._core.jobs.states import change, combine
from journal._records import ACCEPTED, AT_MOST_ONCE, IDEMPOTENT, JobRecord
from journal._store import Row, Write
from tests.support.service import COMPLETED, DIVERGED, Site, status
from tests.support.stubs import Stub
from tests.support.threads import BackgroundCall


def test_sleeping_job_shows_when_it_is_due(site: Site, app: App) -> None:
    job = app.handler(name="remind")(lambda _: app.sleep("nap", 60)).submit(1, id="a")
    site.recover()

    assert job.info().due_at == site.clock() + 60 * 10**9


def test_worker_leaves_the_lookup_of_an_effect_that_it_does_not_declare(site: Site, app: App) -> None:
    charge = app.effect(name="charge", key=lambda order: order, grace=0)(lambda order: 1 / 0)
    with pytest.raises(EffectUnresolvedError):
        charge(1)
    head = app.journal.head()
    site.deploy().recover()

    assert site.app.journal.head() == head


def test_child_that_existed_before_is_not_compared_again_in_a_replay(site: Site, app: App) -> None:
    pack, operation = app.handler(name="pack")(lambda _: None), Stub(1, 2)
    pack.submit(1, id="c")
    fulfil = app.handler(name="fulfil")(lambda _: [pack.submit(operation(), id="c").id, app.sleep("nap", 60)])
    job = fulfil.submit(1, id="a")
    site.run()

    assert status(job) == COMPLETED


def test_labels_are_computed_once(site: Site, app: App) -> None:
    labels = Stub({"day": "monday"}, {"day": "tuesday"})
    job = app.handler(name="work", labels=lambda _: labels())(lambda _: None).submit(1, id="a")
    site.recover()

    assert job.info().labels == {"day": "monday"}


def test_job_that_completes_without_an_earlier_effect_logs_it(site: Site, app: App) -> None:
    charge, is_first = site.effect("charge"), Stub(True, False)

    @app.handler(on_diverged="continue")
    def fulfil(order: int) -> None:
        if is_first():
            charge()
        app.sleep("nap", 60)

    fulfil.submit(1, id="a")
    site.run()

    assert site.logger.only("effect_not_replayed").values["op_id"] == "a"


def test_replay_may_not_leave_out_an_effect_whose_outcome_is_unknown(site: Site, app: App) -> None:
    charge, mail = app.effect(name="charge")(lambda: 1 / 0), site.effect("mail")
    charge.reconcile(lambda: None)
    choose = iter([charge, mail])
    job = app.handler(name="fulfil")(lambda _: next(choose)()).submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (DIVERGED, [])


def test_step_does_not_start_after_another_process_has_cancelled_the_job(site: Site, app: App) -> None:
    quote = app.step(name="quote")(lambda: site.done.append("quote"))

    @app.handler
    def fulfil(order: int) -> None:
        BackgroundCall(lambda: site.admin.cancel("fulfil", "a", actor="ann", reason="asked")).result()
        quote()

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (job.info().status, site.done) == ("cancelled", [])


def test_handler_frees_its_slot_in_a_limit_when_it_completes(site: Site, app: App) -> None:
    work = app.handler(name="work", limit=app.limit("one", concurrency=1))(lambda order: site.done.append(order))
    work.submit_all([("1", 1), ("2", 2)])
    site.recover()

    assert site.done == [1, 2]


def test_second_patch_is_new_although_the_first_was_not_reached(site: Site, app: App) -> None:
    name = Stub("first", "second")

    @app.handler
    def fulfil(order: int) -> None:
        site.done.append(app.patched(name()))
        if name.count == 1:
            raise NotPerformed

    fulfil.submit(1, id="a")
    site.run()

    assert site.done == [True, True]


def test_patch_after_a_recorded_one_is_new(site: Site, app: App) -> None:
    is_old = Stub(True, False)

    @app.handler
    def fulfil(order: int) -> bool:
        app.patched("first")
        if is_old():
            raise NotPerformed
        return app.patched("second")

    job = fulfil.submit(1, id="a")
    site.run()

    assert job.result(0) is True


@pytest.mark.usefixtures("impatient")
@pytest.mark.parametrize("kind", ["sleep", "event"])
def test_waits_that_are_over_together_return_in_the_order_in_which_they_ended(site: Site, app: App, kind: str) -> None:
    async def wait(name: str, seconds: int) -> None:
        await (app.sleep_async(name, seconds) if kind == "sleep" else app.wait_for_async(name))
        site.done.append(name)

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait("late", 20), wait("early", 10))

    job = fulfil.submit(1, id="a")
    site.recover()
    for name in ("early", "late") if kind == "event" else ():
        job.deliver(name)
    site.recover(after=20)

    assert site.done == ["early", "late"]


def test_writes_that_expect_different_versions_of_a_row_match_neither() -> None:
    assert combine([Write({b"row": 1}), Write({b"row": 2})]).guards[b"row"] not in (1, 2)


def test_combined_write_keeps_the_incarnation_of_an_earlier_part() -> None:
    assert combine([Write(incarnation="a"), Write()]).incarnation == "a"


def test_equal_calls_in_one_job_share_the_effect(site: Site, app: App) -> None:
    mail = site.effect("mail", key=lambda order: order)
    job = app.handler(name="fulfil")(lambda order: [mail(order), mail(order)]).submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_replay_ignores_the_arguments_of_a_step_with_a_key(site: Site, app: App) -> None:
    quote, day = app.step(name="quote", key=lambda order: order)(lambda order, day: day), Stub("monday", "tuesday")
    job = app.handler(name="fulfil")(lambda order: [quote(order, day()), app.sleep("nap", 60)][0]).submit(1, id="a")
    site.run()

    assert job.result(0) == "monday"


def test_call_that_is_not_awaited_before_a_wait_for_a_value_parks_the_job(site: Site, app: App) -> None:
    mail = site.async_effect("mail")

    @app.handler
    async def fulfil(order: int) -> None:
        mail()
        await app.wait_for_async("approval")

    job = fulfil.submit(1, id="a")
    site.recover()

    assert "without awaiting 'mail'" in str(job.info().error)


def test_job_whose_priority_is_invalid_is_parked_without_running(site: Site, app: App) -> None:
    job = app.handler(name="work", priority=lambda order: 1 // order)(lambda _: None).submit(0, id="a")
    site.recover()

    assert (status(job), job.info().position) == (("parked", "invalid-operation"), 2)


def test_surplus_of_a_worker_is_divided_among_the_others_last_first() -> None:
    rows: list[Any] = [mock.Mock(record=mock.Mock(operation=position)) for position in range(40)]
    shares = [Share(rank, workers=3, slots=1) for rank in range(3)]
    rows = [row for row in rows if shares[0].includes(row.record)]
    parts = [[row.record.operation for row in share.surplus(rows)] for share in shares]

    assert parts[0] == []
    assert sorted(parts[1] + parts[2]) == [row.record.operation for row in rows[2:]]
    assert parts[1] == sorted(parts[1], reverse=True)


def test_patch_keeps_its_answer_through_several_replays(site: Site, app: App) -> None:
    mail, answers = site.effect("mail"), []

    @app.handler
    def fulfil(order: int) -> None:
        answers.append(app.patched("mail"))
        app.sleep("before", 60)
        mail()
        app.sleep("after", 60)

    fulfil.submit(1, id="a")
    site.run()

    assert answers == [True] * 3


def test_effect_does_not_start_after_another_process_has_cancelled_the_job(site: Site, app: App) -> None:
    mail = site.effect("mail")

    @app.handler
    def fulfil(order: int) -> None:
        BackgroundCall(lambda: site.admin.cancel("fulfil", "a", actor="ann", reason="asked")).result()
        mail()

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (job.info().status, site.done) == ("cancelled", [])


def test_second_run_in_the_same_process_is_a_known_duplicate() -> None:
    late = mock.Mock(guarantee=AT_MOST_ONCE, owner=1, attempts=1, first_at=5)
    for attempts in (1, 2):
        state = mock.Mock(record=mock.Mock(phase=ACCEPTED, owner=1, attempts=attempts, first_at=5))
        assert is_duplicate(late, state) == (attempts == 2)
    late.guarantee = IDEMPOTENT
    assert not is_duplicate(late, state)


def test_job_that_is_woken_forgets_the_fields_of_its_last_status() -> None:
    fields: Any = {"handler": "work", "stream": "s", "epoch": 1, "op_id": "a", "operation": 1}
    job = JobRecord(**fields, submitted_at=0, at=0, status="parked", note="why", assignee=7)
    (woken,) = change(Row(b"", 2, job), "wake", 1).records

    assert isinstance(woken, JobRecord)
    assert (woken.note, woken.assignee) == (None, 0)
