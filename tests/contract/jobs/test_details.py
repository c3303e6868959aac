"""Small rules of the job layer that mutation runs have shown no other test to check."""

import asyncio

import pytest

from journal import App, EffectUnresolvedError, NotPerformed
from journal._core.jobs.states import combine
from journal._store import Write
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
    charge, mail = app.effect(name="charge", idempotent=True)(lambda: 1 / 0), site.effect("mail")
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
