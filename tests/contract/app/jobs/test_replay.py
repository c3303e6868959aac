"""A job takes one path."""

import contextlib
import logging.handlers
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any

import pytest

from journal import App, EffectFailedError, NotPerformed, Retry
from tests.support.service import BY, COMPLETED, DIVERGED, Site, add_handler, error_of, status
from tests.support.stubs import Boom, Stub


def choosing(site: Site, *choices: str) -> Any:
    """Submit a job that ships, refunds or does neither, by a new choice in each execution, and then sleeps."""
    choose = Stub(*choices)
    effects = {"ship": site.effect("ship"), "refund": site.effect("refund"), "nothing": lambda: None}

    @site.app.handler
    def fulfil(order: int) -> None:
        effects[choose()]()
        site.app.sleep("survey", 60)

    return fulfil.submit(1, id="a")


def test_replay_that_would_act_on_another_path_is_parked(site: Site) -> None:
    job = choosing(site, "ship", "refund")
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["ship"])
    for text in ("'ship'", "'refund'", "app.patched()", "accept_changes=True"):
        assert text in error_of(job)


def test_replay_that_would_complete_without_a_recorded_effect_is_parked(site: Site) -> None:
    job = choosing(site, "ship", "nothing")
    site.run()

    assert status(job) == DIVERGED
    assert "complete the job" in error_of(job)


def test_retry_resumes_a_job_that_takes_its_old_path_again(site: Site) -> None:
    job = choosing(site, "ship", "refund", "ship")
    site.run()
    assert job.retry()
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["ship"])


def test_accepted_change_lets_the_job_go_on_and_checks_it_from_there(site: Site) -> None:
    job = choosing(site, "ship", "refund", "refund", "refund")
    site.run()
    job.retry()
    site.run()
    assert status(job) == DIVERGED

    site.admin.retry("fulfil", "a", accept_changes=True, **BY)
    site.run()
    assert (status(job), site.done) == (COMPLETED, ["ship", "refund"])
    assert site.logger.only("effect_not_replayed").values["key"].startswith('["fulfil",1,"a","ship",')


def test_accepting_changes_has_no_effect_on_a_job_that_is_parked_for_another_reason(site: Site, app: App) -> None:
    ship, refund = site.effect("ship"), site.effect("refund")
    path = Stub(lambda: (ship(), 1 / 0), refund)
    job = add_handler(app, "fulfil", lambda _: path(), retry=Retry(attempts=1)).submit(1, id="a")
    site.run()
    job.retry(accept_changes=True)
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["ship"])


def test_fix_does_not_ship_an_order_that_was_refunded(site: Site) -> None:
    for has_bug in (True, False):
        app = site.deploy()
        charge, ship, refund = site.effect("charge"), site.effect("ship"), site.effect("refund")

        @app.handler
        def fulfil(order: dict[str, str]) -> None:
            charge()
            try:
                ship(order["adress" if has_bug else "address"])
            except Exception:
                refund()
                raise

        job = fulfil.submit({"address": "Berlin"}, id="a")
        site.recover(after=60)

    assert (status(job), site.done) == (DIVERGED, ["charge", "refund"])


def test_random_key_charges_once(site: Site, app: App) -> None:
    charge = site.effect("charge", once_per=lambda order: order)

    @app.effect(not_performed=ConnectionRefusedError)
    def mail() -> None:
        raise ConnectionRefusedError

    @app.handler
    def fulfil(order: int) -> None:
        charge(str(uuid.uuid4()))
        mail()

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (DIVERGED, ["charge"])


def test_effect_that_did_not_happen_may_be_skipped_and_is_then_new(site: Site, app: App) -> None:
    send = Stub(NotPerformed(), None)
    ship = app.effect(name="ship")(lambda: send())
    refund = site.effect("refund")
    path = Stub(ship, refund, ship)

    @app.handler
    def fulfil(order: int) -> None:
        path()
        app.sleep("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), send.count, site.done) == (DIVERGED, 1, ["refund"])


def test_skipped_effect_can_run_later_on_the_same_path(site: Site, app: App) -> None:
    send = Stub(NotPerformed(), None)
    mail = app.effect(name="mail")(lambda: send())
    charge = site.effect("charge")
    path = Stub(mail, lambda: [charge(), mail()])
    job = add_handler(app, "fulfil", lambda _: path()).submit(1, id="a")
    site.run()

    assert (status(job), send.count, site.done) == (COMPLETED, 2, ["charge"])


def test_steps_and_waits_are_not_checked(site: Site, app: App) -> None:
    quote = app.step(name="quote")(lambda: 1)
    ship = site.effect("ship")
    path = Stub(lambda: (quote(), app.sleep("nap", 60)), ship)
    job = add_handler(app, "fulfil", lambda _: path()).submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["ship"])


def test_effect_that_another_job_ran_still_binds_the_path(site: Site, app: App) -> None:
    ship, refund = site.effect("ship", once_per=lambda order: order), site.effect("refund")
    ship(1)
    path = Stub(lambda: (ship(1), app.sleep("nap", 60)), refund)
    job = add_handler(app, "fulfil", lambda _: path()).submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (DIVERGED, ["ship"])


@pytest.mark.parametrize("first,second", [("submit", "ship"), ("ship", "submit")])
def test_submission_counts_as_an_effect(site: Site, app: App, first: str, second: str) -> None:
    remind = add_handler(app, "remind", lambda _: site.done.append("submit"))
    actions = {"ship": site.effect("ship"), "submit": lambda: remind.submit(1, id="r")}
    choose = Stub(first, second)

    @app.handler
    def fulfil(order: int) -> None:
        actions[choose()]()
        app.sleep("survey", 60)

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), site.done) == (DIVERGED, [first])
    assert "'r' to 'remind'" in error_of(job)


def test_submission_of_an_existing_job_is_not_new(site: Site, app: App) -> None:
    remind = add_handler(app, "remind", lambda _: None)
    ship = site.effect("ship")
    before = Stub(None, lambda: remind.submit(1, id="r"))

    @app.handler
    def fulfil(order: int) -> None:
        before()
        ship()
        app.sleep("survey", 60)

    remind.submit(1, id="r")
    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), remind.job("r").info().parent) == (COMPLETED, None)


def test_new_process_tries_a_diverged_job_once(site: Site) -> None:
    choosing(site, "ship", "refund")
    site.run()
    for choice, end in (("refund", DIVERGED), ("ship", COMPLETED)):
        site.deploy()
        job = choosing(site, choice)
        before = job.info().position
        site.run()
        tried = job.info().position
        site.run()
        assert (status(job), before < tried == job.info().position) == (end, True)
    assert site.done == ["ship"]


def release(site: Site, change: str) -> Any:
    app = site.deploy()
    check, charge, fax = site.effect("check"), site.effect("charge"), site.effect("fax")

    @app.handler
    def fulfil(order: int) -> None:
        if change == "add" and app.patched("check"):
            check()
        charge()
        if not (change == "remove" and app.patched("no-fax")):
            fax()
        app.sleep("survey", 60)

    return fulfil


@pytest.mark.parametrize("change,new_path", [("add", ["check", "charge", "fax"]), ("remove", ["charge"])])
def test_patched_keeps_old_jobs_on_the_old_path(site: Site, change: str, new_path: list[str]) -> None:
    release(site, "none").submit(1, id="old")
    site.recover()
    site.done.clear()

    release(site, change).submit(1, id="new")
    site.run()
    assert site.done == new_path
    assert [job.status for job in site.app.jobs()] == ["completed", "completed"]


def test_patch_that_a_rollback_has_bypassed_is_decided_again(site: Site) -> None:
    for is_new, answer in ((True, NotPerformed()), (False, None), (True, None)):
        app = site.deploy()
        send = Stub(answer)
        check = app.effect(name="check")(lambda: send())
        charge = site.effect("charge")

        @app.handler
        def fulfil(order: int) -> None:
            if is_new and app.patched("check"):
                check()
            charge()
            app.sleep("survey", 60)

        job = fulfil.submit(1, id="a")
        site.recover(after=100)
    assert (status(job), send.count, site.done) == (COMPLETED, 0, ["charge"])


def release_with_approval(site: Site, version: str, old_wait: str = "none") -> Any:
    app = site.deploy()
    pay = site.effect("pay")

    @app.handler
    def payout(order: int) -> None:
        if version == "without the patch" or (version == "new" and app.patched("approval")):
            if app.wait_any("verdict", ["yes", "no"]) == "no":
                return
        elif old_wait == "other name":
            app.wait_for("yes")
        elif old_wait == "other sources":
            app.wait_any("verdict", ["yes"])
        pay()

    return payout


@pytest.mark.parametrize("old_wait", ["none", "other name", "other sources"])
@pytest.mark.parametrize("newer,older", [("new", "old"), ("without the patch", "new")])
def test_old_code_does_not_go_around_a_patched_wait(site: Site, newer: str, older: str, old_wait: str) -> None:
    job = release_with_approval(site, newer).submit(1, id="a")
    site.recover()
    job.deliver("no")

    job = release_with_approval(site, older, old_wait).job("a")
    site.recover()
    assert status(job) == ("parked", "diverged")
    assert "wait 'verdict', which another version of the code has started" in error_of(job)

    job = release_with_approval(site, newer).job("a")
    site.recover()
    assert (status(job), site.done) == (COMPLETED, [])


def test_old_job_keeps_its_waits_when_a_patch_is_added(site: Site) -> None:
    for is_new in (False, True):
        app = site.deploy()

        @app.handler
        def remind(order: int) -> str:
            app.sleep("first", 60)
            if is_new and app.patched("approval"):
                return str(app.wait_for("approval"))
            app.sleep("second", 60)
            return "old"

        job = remind.submit(1, id="a")
        site.recover()
        site.recover(after=60)

    assert job.result() == "old"


def test_patch_may_be_removed_while_a_job_is_in_its_wait(site: Site) -> None:
    release_with_approval(site, "new").submit(1, id="a")
    site.recover()

    job = release_with_approval(site, "without the patch").job("a")
    assert list(site.app.check()) == []
    job.deliver("yes")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, ["pay"])


def test_code_that_keeps_a_patch_may_drop_the_wait_after_it(site: Site) -> None:
    for asks in (True, False):
        app = site.deploy()
        pay = site.effect("pay")

        @app.handler
        def payout(order: int) -> None:
            if app.patched("approval") and asks:
                app.wait_for("approval", timeout=60)
            pay()

        job = payout.submit(1, id="a")
        site.recover(after=60)

    assert (status(job), site.done) == (COMPLETED, ["pay"])


def test_wait_that_has_ended_ignores_a_timeout_that_the_code_has_gained(site: Site) -> None:
    for seconds_left in (None, -30):
        app = site.deploy()

        @app.handler
        def payout(order: int) -> Any:
            verdict = app.wait_for("approval", timeout=seconds_left)
            app.sleep("cooling off", 60)
            return verdict

        job = payout.submit(1, id="a")
        job.deliver("approval", "yes", id="1")
        site.recover(after=60)

    assert job.result(0) == "yes"


def test_operator_may_let_old_code_go_around_a_patched_wait(site: Site) -> None:
    release_with_approval(site, "new").submit(1, id="a")
    site.recover()
    job = release_with_approval(site, "old").job("a")
    job.deliver("yes")
    site.recover()

    assert job.retry(accept_changes=True)
    site.recover()
    assert (status(job), site.done) == (COMPLETED, ["pay"])


def test_patched_gives_one_answer_for_a_name(site: Site, app: App) -> None:
    @app.handler
    def fulfil(order: int) -> list[bool]:
        first = app.patched("new")
        app.sleep("nap", 60)
        return [first, app.patched("new")]

    job = fulfil.submit(1, id="a")
    site.run()
    assert job.result() == [True, True]
    with pytest.raises(RuntimeError, match="outside a job"):
        app.patched("new")


def test_handler_that_went_on_after_a_failure_sees_it_in_every_replay(site: Site, app: App) -> None:
    send = Stub(Boom("declined"), None)
    charge = app.effect(name="charge", permanent=Boom)(lambda: send())
    ask = site.effect("ask")
    seen = []

    @app.handler
    def fulfil(order: int) -> None:
        try:
            charge()
        except EffectFailedError as error:
            seen.append((str(error), error.error_type, error.__cause__, error.__context__))
            ask()
        app.sleep("later", 60)

    job = fulfil.submit(1, id="a")
    site.recover()
    app.journal.clear_effect(site.admin.job("fulfil", "a").effects[0].record.key, reason="new card")
    site.run()
    assert (status(job), send.count, site.done) == (COMPLETED, 1, ["ask"])
    assert seen[0] == seen[1]
    assert seen[0][1:] == ("Boom", None, None)


@pytest.mark.parametrize("replay,end", [(True, DIVERGED), (False, COMPLETED)])
def test_isolated_app_finds_a_random_argument_in_the_first_test(isolate_app: Any, replay: bool, end: Any) -> None:
    app = App(":memory:")
    charge = app.effect(name="charge")(lambda payment: None)
    fulfil = add_handler(app, "fulfil", lambda _: charge(str(uuid.uuid4())))
    isolate_app(app) if replay else isolate_app(app, replay=False)

    job = fulfil.submit(1, id="a")
    app.recover()
    assert status(job) == end


def test_extra_replay_sees_the_failures_that_the_handler_caught(isolate_app: Any) -> None:
    app = App(":memory:")
    send = Stub(Boom())

    @app.effect(permanent=Boom)
    async def charge() -> None:
        send()

    @app.handler
    async def fulfil(order: int) -> str:
        with contextlib.suppress(EffectFailedError):
            await charge()
        return "done"

    isolate_app(app)
    job = fulfil.submit(1, id="a")
    app.recover()
    assert (job.result(), send.count) == ("done", 1)


@pytest.mark.parametrize("kind", ["step", "effect"])
def test_failing_call_with_a_random_argument_uses_up_its_attempts(site: Site, app: App, kind: str) -> None:
    times = []

    @getattr(app, kind)(retry=Retry(attempts=3, jitter=False))
    def ask(request: str) -> None:
        if request != "fixed":
            times.append(site.clock() // 10**9)
            raise NotPerformed

    @app.handler
    def fulfil(order: int) -> None:
        ask("fixed")
        app.sleep("pause", 0)
        ask(str(uuid.uuid4()))

    job = fulfil.submit(1, id="a")
    site.run()
    assert (status(job), [time - times[0] for time in times]) == (("parked", "retries-exhausted"), [0, 1, 3])
    assert "with other arguments in each execution" in error_of(job)
    job.retry()
    site.run()
    assert len(times) == 6


def test_sleep_with_a_random_name_parks_the_job(site: Site, app: App) -> None:
    @app.handler
    def fulfil(order: int) -> None:
        app.sleep(f"until-{uuid.uuid4()}", 5)

    job = fulfil.submit(1, id="a")
    site.run()
    assert status(job) == ("parked", "error")
    assert "a wait has a new name in each execution" in error_of(job)
    job.retry()
    assert site.recover().waiting == 1


def test_sleeps_that_were_renamed_once_start_again(site: Site, app: App) -> None:
    names = ["old"]

    @app.handler
    def fulfil(order: int) -> None:
        for day in range(7):
            app.sleep(f"{names[-1]}-{day}", 5)
        names.append("new")
        app.sleep("survey", 5)

    job = fulfil.submit(1, id="a")
    site.run()
    assert status(job) == COMPLETED


def test_replay_may_not_leave_out_an_effect_whose_outcome_is_unknown(site: Site, app: App) -> None:
    mail, is_first = site.effect("mail"), Stub(True, False)

    @app.effect
    def charge() -> None:
        raise Boom

    @charge.reconcile
    def find_charge() -> None:
        return None

    @app.handler
    def fulfil(order: int) -> None:
        if is_first():
            charge()
        else:
            mail()

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (DIVERGED, [])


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


def test_equal_calls_with_once_per_share_the_effect(site: Site, app: App) -> None:
    mail = site.effect("mail", once_per=lambda order: order)

    @app.handler
    def fulfil(order: int) -> None:
        mail(order)
        mail(order)

    job = fulfil.submit(1, id="a")
    site.recover()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_replay_ignores_the_arguments_of_a_step_with_once_per(site: Site, app: App) -> None:
    today = Stub("monday", "tuesday")

    @app.step(once_per=lambda order: order)
    def quote(order: int, day: str) -> str:
        return day

    @app.handler
    def fulfil(order: int) -> str:
        day = quote(order, today())
        app.sleep("nap", 60)
        return day

    job = fulfil.submit(1, id="a")
    site.run()

    assert job.result(0) == "monday"


def test_replay_may_leave_out_an_effect_that_was_cleared(site: Site, app: App) -> None:
    charge, mail = site.effect("charge", once_per=lambda order: order), site.effect("mail")
    is_first = Stub(True, False)

    @app.handler
    def fulfil(order: int) -> None:
        if is_first():
            charge(order)
        else:
            mail()
        app.sleep("nap", 60)

    job = fulfil.submit(1, id="a")
    site.recover()
    app.journal.clear_effect(("charge", 1), reason="refunded")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["charge", "mail"])


def test_patch_after_the_result_of_an_unrelated_job_is_new(site: Site, app: App) -> None:

    @app.handler
    def pack(order: int) -> None:
        pass

    @app.handler
    def fulfil(order: int) -> bool:
        other.result()
        return app.patched("survey")

    other = pack.submit(1, id="c", delay=60)
    job = fulfil.submit(1, id="a")
    site.run()

    assert job.result(0) is True


def test_filter_with_is_replaying_drops_repeated_lines(site: Site, app: App) -> None:
    log = logging.Logger("shop")  # noqa: LOG001 - it must not outlive the test
    lines = logging.handlers.BufferingHandler(100)
    log.addHandler(lines)
    log.addFilter(lambda _: not app.is_replaying())

    @app.effect
    def ship() -> None:
        log.info("in the effect")

    @app.handler
    def fulfil(order: int) -> None:
        log.info("started")
        with ThreadPoolExecutor() as pool:
            pool.submit(copy_context().run, log.info, "in a branch").result()
            pool.submit(log.info, "in another thread").result()
        app.sleep("pack", 60)
        log.info("packed")
        ship()

    fulfil.submit(1, id="a")
    site.run()
    log.info("outside")
    assert [line.msg for line in lines.buffer] == [
        *("started", "in a branch", "in another thread"),
        *("in another thread", "packed", "in the effect", "outside"),
    ]


def test_replay_that_skips_a_step_has_caught_up_at_its_first_new_call(site: Site, app: App) -> None:
    ship = site.effect("ship")
    seen: list[Any] = []

    @app.step
    def quote() -> None: ...

    @app.handler
    def fulfil(order: int) -> None:
        if not seen:
            quote()
        seen.append(app.is_replaying())
        app.sleep("pack", 60)
        ship()
        seen.append(app.is_replaying())

    fulfil.submit(1, id="a")
    site.run()
    assert seen == [False, True, False]
