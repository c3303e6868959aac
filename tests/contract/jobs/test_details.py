"""Small rules of the job layer that mutation runs have shown no other test to check."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from journal import App, EffectUnresolvedError, JobConflictError, JournalBusyError, NotPerformed, Retry, _store
from journal._core.effects import ledger
from journal._core.jobs import blocking, intake, lanes, queue, reading
from journal._core.jobs.calls import JobCall
from journal._core.jobs.execution import Execution
from journal._core.jobs.lanes import Backlog, Lane, Share
from journal._core.jobs.late_successes import is_duplicate
from journal._core.jobs.limits import Count
from journal._core.jobs.options import Bounds
from journal._core.jobs.queue import Queue
from journal._core.jobs.replay import Replay, Wait
from journal._core.jobs.states import change, combine
from journal._core.log import outbox
from journal._job_keys import count_key, label_prefix
from journal._records import ACCEPTED, AT_MOST_ONCE, IDEMPOTENT, JobRecord
from journal._store import Row, Write
from journal.app.waiters import Waiters
from journal.app.worker import runner, services
from journal.app.worker.services import Services
from tests.support.postgres import connect
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, DIVERGED, Site, status
from tests.support.stubs import Boom, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until

Spy = Callable[[Any, str], list[Any]]


@pytest.fixture
def spy(monkeypatch: pytest.MonkeyPatch) -> Spy:
    """Provide a function that returns a list, to which each later call of a function adds its positional arguments."""

    def watch(owner: Any, name: str) -> list[Any]:
        original, calls = getattr(owner, name), []

        def note(*arguments: Any, **options: Any) -> Any:
            calls.append(arguments)
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, note)
        return calls

    return watch


@pytest.fixture
def without_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let workers search the queue only when they start, and when this process announces a change."""
    monkeypatch.setattr(services, "POLL_SECONDS", 3600)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not condition():  # noqa: ASYNC110 - the conditions have no event
            await asyncio.sleep(0.002)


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


def test_child_that_existed_before_is_compared_again_in_a_replay(site: Site, app: App) -> None:
    pack, operation = app.handler(name="pack")(lambda _: None), Stub(1, 2)
    pack.submit(1, id="c")
    fulfil = app.handler(name="fulfil")(lambda _: [pack.submit(operation(), id="c").id, app.sleep("nap", 60)])
    job = fulfil.submit(1, id="a")
    site.run()

    assert status(job) == ("parked", "diverged")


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


@pytest.mark.lmdb  # On PostgreSQL, a step does not check a claim that was confirmed a moment ago.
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


# Effects and replays


def test_last_attempt_does_not_park_the_job_if_another_caller_has_just_succeeded(
    site: Site, app: App, races: Races
) -> None:
    send = Stub(TimeoutError(), "sent")
    options: Any = {"key": lambda order: order, "idempotent": True, "grace": 0, "retry": Retry(attempts=1)}
    charge = app.effect(name="charge", **options)(lambda order: send())
    find = Stub(lambda: races.before(JobCall, "_report_failure", lambda: charge(1)), NotPerformed())
    charge.reconcile(lambda: find())
    job = app.handler(name="fulfil")(lambda order: charge(order)).submit(1, id="a")
    site.recover()

    assert (job.result(0), send.count) == ("sent", 2)


def test_replay_may_leave_out_an_effect_that_was_cleared(site: Site, app: App) -> None:
    charge, mail = site.effect("charge", key=lambda order: order), site.effect("mail")
    choose = iter([charge, mail])
    job = app.handler(name="fulfil")(lambda order: [next(choose)(order), app.sleep("nap", 60)]).submit(1, id="a")
    site.recover()
    app.journal.clear_effect(("charge", 1), reason="refunded")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["charge", "mail"])


def test_effect_of_a_job_is_not_read_when_it_is_new_or_replayed(site: Site, app: App, spy: Spy) -> None:
    mail, reads = site.effect("mail"), spy(ledger, "read_state")
    job = app.handler(name="fulfil")(lambda _: [mail(), app.sleep("nap", 60)]).submit(1, id="a")
    site.run()

    assert (status(job), reads) == (COMPLETED, [])


def test_patch_after_the_result_of_an_unrelated_job_is_new(site: Site, app: App) -> None:
    other = app.handler(name="pack")(lambda _: None).submit(1, id="c", delay=60)
    job = app.handler(name="fulfil")(lambda _: [other.result(), app.patched("survey")][1]).submit(1, id="a")
    site.run()

    assert job.result(0) is True


def test_replay_of_a_wait_for_a_job_writes_nothing(site: Site, app: App) -> None:
    other, written = app.handler(name="pack")(lambda _: None).submit(1, id="c", delay=60), []

    @app.handler
    def fulfil(order: int) -> None:
        head = app.journal.head()
        other.result()
        written.append(app.journal.head() - head)

    fulfil.submit(1, id="a")
    site.run()

    assert written == [0]


def test_job_that_is_cancelled_but_still_running_cannot_be_erased(site: Site, app: App) -> None:
    def cancel_and_erase() -> None:
        job.cancel()
        site.admin.erase("fulfil", "a", **BY)

    job = app.handler(name="fulfil")(lambda _: site.done.append(BackgroundCall(cancel_and_erase).join())).submit(
        1, id="a"
    )
    site.recover()

    assert isinstance(site.done[0].error(), JobConflictError)


# Branches


def test_value_of_a_wait_that_is_cancelled_as_it_returns_goes_to_the_next_wait(app: App, races: Races) -> None:
    @app.handler
    async def chat(order: int) -> Any:
        loop, first = asyncio.get_running_loop(), asyncio.create_task(app.wait_for_async("message"))
        races.after(Execution, "committed", lambda: loop.call_soon_threadsafe(first.cancel))
        await asyncio.wait([first])
        return [first.cancelled(), await app.wait_for_async("message", timeout=0, default="lost")]

    job = chat.submit(1, id="a")
    job.deliver("message", "hello")
    app.recover()

    assert job.result(0) == [True, "hello"]


@pytest.mark.lmdb  # On PostgreSQL, the branches read their sources concurrently, and either may finish first.
@pytest.mark.usefixtures("impatient")
def test_waits_for_all_sources_return_in_the_order_in_which_they_ended(site: Site, app: App) -> None:
    async def wait(name: str) -> None:
        await app.wait_all_async(f"all {name}", [name])
        site.done.append(name)

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait("late"), wait("early"))

    job = fulfil.submit(1, id="a")
    site.recover()
    job.deliver("early")
    job.deliver("late")
    site.recover()

    assert site.done == ["early", "late"]


def test_retry_of_one_branch_does_not_wait_for_the_sleep_of_another(site: Site, app: App) -> None:
    has_started, may_fail = asyncio.Event(), asyncio.Event()

    @app.effect
    async def charge() -> None:
        has_started.set()
        await may_fail.wait()
        raise NotPerformed

    async def remind() -> None:
        await has_started.wait()
        may_fail.set()
        app.sleep("nap", 3600)  # A plain call on the event loop suspends the job at once.

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(charge(), remind())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert status(job) == ("waiting", "retry")


def test_waiting_branch_ends_if_the_job_is_cancelled_while_another_works(site: Site, app: App, spy: Spy) -> None:
    polls = spy(blocking, "_poll")

    @app.step
    async def render() -> None:
        await until(lambda: polls)
        BackgroundCall(job.cancel).result()
        await until(lambda: site.done)
        site.done.append("render")

    async def wait() -> None:
        try:
            await app.wait_for_async("approval")
        finally:
            site.done.append("wait")

    @app.handler
    async def fulfil(order: int) -> None:
        await asyncio.gather(wait(), render())

    job = fulfil.submit(1, id="a")
    site.recover()

    assert site.done == ["wait", "render"]


def test_next_blocked_call_is_woken_to_poll_when_the_first_goes_on() -> None:
    replay, first, second = Replay(mock.MagicMock(), lambda: None), mock.Mock(), mock.Mock()
    for turn in (first, second):
        replay.start(turn)
        replay.block(turn, Wait(reason="limit"))
    replay.unblock(first)

    assert (replay.is_poller(second), second.wake.call_count) == (True, 1)


def test_plain_call_on_the_event_loop_does_not_wait_for_a_replayed_branch(site: Site, app: App, spy: Spy) -> None:
    mail, quote = site.async_effect("mail"), app.step(name="quote")(lambda: 7)
    in_line = spy(Replay, "_leave_line")

    @app.handler
    async def fulfil(order: int) -> None:
        task = asyncio.create_task(mail())
        while not (in_line or task.done()):  # noqa: ASYNC110 - it has to stop in the same iteration of the loop
            await asyncio.sleep(0)
        quote()
        await task
        await app.sleep_async("nap", 60)

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_calls_of_a_handler_without_branches_are_replayed_without_waiting(site: Site, app: App, spy: Spy) -> None:
    mail, in_line = site.effect("mail"), spy(Replay, "_leave_line")
    job = app.handler(name="fulfil")(lambda _: [mail(), app.sleep("nap", 60)]).submit(1, id="a")
    site.run()

    assert (status(job), in_line) == (COMPLETED, [])


@pytest.mark.usefixtures("impatient")
def test_patch_before_a_recorded_branch_is_old(site: Site, app: App) -> None:
    mail, is_new_code = site.async_effect("mail"), Stub(False, True)

    @app.handler
    async def fulfil(order: int) -> None:
        if is_new_code():
            site.done.append(await app.patched_async("survey"))
        await asyncio.create_task(mail())
        await app.sleep_async("nap", 60)

    fulfil.submit(1, id="a")
    site.run()

    assert site.done == ["mail", False]


def test_call_that_is_not_awaited_yet_does_not_park_a_job_that_retries(site: Site, app: App) -> None:
    mail, send = site.async_effect("mail"), Stub(NotPerformed(), None)

    @app.effect
    async def charge() -> None:
        send()

    @app.handler
    async def fulfil(order: int) -> None:
        for call in [charge(), mail()]:
            await call

    job = fulfil.submit(1, id="a")
    site.run()

    assert (status(job), site.done) == (COMPLETED, ["mail"])


def test_task_of_a_completed_job_is_not_cancelled(site: Site, app: App) -> None:
    mail, tasks, has_mailed = site.async_effect("mail"), [], asyncio.Event()

    async def mail_and_clean_up() -> None:
        await mail()
        has_mailed.set()
        await asyncio.to_thread(wait_until, lambda: "completed" in site.done)

    @app.handler
    async def fulfil(order: int) -> None:
        tasks.append(asyncio.create_task(mail_and_clean_up()))
        await has_mailed.wait()

    job = fulfil.submit(1, id="a")
    site.recover()
    site.done.append(job.info().status)
    wait_until(tasks[0].done)

    assert not tasks[0].cancelled()


@pytest.mark.usefixtures("impatient")
def test_handler_that_hangs_after_its_thread_was_suspended_is_abandoned(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runner, "_STUCK_SECONDS", 0)
    monkeypatch.setattr(services, "_OVERDUE_SECONDS", 0)
    app, hang = site.deploy(concurrency=2), BlockingStub()

    @app.handler
    def fulfil(order: int) -> None:
        branch = contextvars.copy_context()
        BackgroundCall(lambda: branch.run(app.sleep, "nap", 60))
        hang()

    job = fulfil.submit(1, id="a")
    site.recover()
    hang.open()

    assert (status(job), site.logger.only("handler_abandoned").values["op_id"]) == (("waiting", "sleep"), "a")


# The order of jobs


def test_resumed_job_runs_before_a_new_one_whose_delay_ended_later(site: Site, app: App) -> None:
    @app.handler
    def work(name: str) -> None:
        if name == "resumed":
            app.sleep("nap", 10)
        site.done.append(name)

    work.submit("resumed", id="resumed")
    site.recover()
    work.submit("new", id="new", delay=30)
    site.recover(after=60)

    assert site.done == ["resumed", "new"]


def ready_jobs(site: Site, *names: str) -> None:
    """Leave jobs that are ready to continue. Each then adds its name to `done`."""
    resume = site.app.handler(name="resume")(lambda _: site.done.append(site.app.wait_for("name")))
    jobs = resume.submit_all((name, name) for name in names)
    site.recover()
    for job in jobs:
        job.deliver("name", job.id)


@pytest.mark.usefixtures("without_polling")
def test_handlers_take_turns_beyond_the_first_page_of_ready_jobs(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (lanes, queue):
        monkeypatch.setattr(module, "PAGE_JOBS", 2)
    ready_jobs(site, *"abcd")
    app.handler(name="work")(lambda order: site.done.append(order)).submit_all((str(n), n) for n in range(4))
    site.recover()

    assert site.done == [0, "a", 1, "b", 2, "c", 3, "d"]


@pytest.mark.usefixtures("without_polling")
def test_short_page_of_ready_jobs_is_read_once(site: Site, spy: Spy) -> None:
    site.deploy(concurrency=3)
    ready_jobs(site, "a", "b")
    refills = spy(Lane, "refill")
    site.recover()

    assert (sorted(site.done), refills) == (["a", "b"], [])


def test_finished_jobs_are_not_read_again(site: Site, app: App, spy: Spy) -> None:
    work = app.handler(name="work")(lambda _: None)
    work.submit_all((str(number), number) for number in range(5))
    site.recover()
    work.submit(5, id="new")
    operations = spy(reading, "decode_envelope")
    site.recover()

    assert len(set(operations)) == 1


def test_job_without_limits_is_claimed_without_reading_any(site: Site, app: App, spy: Spy) -> None:
    job, decisions = app.handler(name="work")(lambda _: None).submit(1, id="a"), spy(Queue, "_claim_limited")
    site.recover()

    assert (status(job), decisions) == (COMPLETED, [])


def test_priority_applies_although_a_job_is_cancelled_during_the_intake(site: Site, app: App, races: Races) -> None:
    work = app.handler(name="work", priority=lambda number: number)(lambda number: site.done.append(number))
    work.submit(1, id="low")
    site.admin.pause("handler", "work", **BY)
    site.recover()
    site.admin.resume("handler", "work", **BY)
    _, cancelled = work.submit_all([("high", 9), ("cancelled", 5)])
    races.before(intake, "prepare", cancelled.cancel)
    site.recover()

    assert site.done == [9, 1]


def test_last_jobs_of_another_worker_are_taken_only_once_it_has_stalled() -> None:
    def refill() -> list[Any]:
        steps = backlog.refill(share, set())
        next(steps)
        with contextlib.suppress(StopIteration):
            steps.send(reading.BacklogPage(rows, 0, 0, is_last=True))
        return list(backlog.jobs)

    share, backlog = Share(0, workers=2, slots=1), Backlog(mock.Mock(), lambda: now)
    fields: Any = {"handler": "work", "stream": "s", "epoch": 1, "submitted_at": 0, "at": 0, "status": "pending"}
    jobs = [JobRecord(**fields, op_id=str(position), operation=position) for position in range(1, 20)]
    rows = [Row(b"", 0, job) for job in jobs if not share.includes(job)][:2]

    now = 100.0
    assert refill() == []
    now += 1
    assert refill() == rows[::-1]


def test_job_that_retries_gets_in_line_for_a_limit_behind_earlier_ones(site: Site, app: App) -> None:
    options: Any = {"key": lambda name: name, "limit": app.limit("provider", rate=(1, 100))}
    send, prepare = app.effect(name="send", **options)(lambda name: site.done.append(name)), Stub(Boom(), None)
    work = app.handler(name="work")(lambda name: [prepare(), send(name)])
    work.submit_all((name, name) for name in ("retried", "first", "second"))
    site.run()

    assert site.done == ["first", "second", "retried"]


def test_job_that_was_woken_for_a_limit_keeps_its_place_before_an_older_waiter(site: Site, app: App) -> None:
    slow, fast = app.limit("slow", rate=(1, 100)), app.limit("fast", rate=(1, 10))
    limits = {"slow": [slow], "both": [slow, fast], "fast": [fast]}
    effects = {name: site.effect(name, limit=limit) for name, limit in limits.items()}
    work = app.handler(name="work")(lambda name: effects[name]())
    work.submit_all([("1", "slow"), ("2", "both")])
    site.recover()
    work.submit_all([("3", "fast"), ("4", "fast")])
    site.recover(after=1)
    site.recover(after=100)

    assert site.done == ["slow", "fast", "fast"]


@pytest.mark.parametrize("rate,gap,kept", [(2, 1, 2), (64, 1, 64), (1000, 100, 66)])
def test_count_stores_only_its_latest_starts(rate: int, gap: int, kept: int) -> None:
    row = None
    for now in range(gap, 101 * gap, gap):
        count = Count(count_key("provider"), row, Bounds(rate=rate, period=6400), now)
        count.take(b"job", owner=1, permit=1)
        write: Any = count.write()
        row = Row(b"", now, write.records[0])

    assert len(write.records[0].starts) == kept


def test_search_by_two_labels_scans_the_jobs_of_the_rarer_one(app: App, spy: Spy) -> None:
    work = app.handler(name="work", labels=lambda name: {"country": "nl", "customer": name})(lambda _: None)
    work.submit_all((name, name) for name in ("ann", "bob", "eve"))
    scans = spy(_store, "scan_all")

    assert [job.id for job in app.jobs(labels={"country": "nl", "customer": "bob"})] == ["bob"]
    assert label_prefix("country", "nl") not in [prefix for _, prefix in scans]


# Workers


@pytest.mark.usefixtures("without_polling")
def test_worker_learns_of_a_free_slot_in_a_limit_without_polling(app: App) -> None:
    provider = BlockingStub()
    send = app.effect(name="send", key=lambda n: n, limit=app.limit("one", concurrency=1))(lambda n: provider())
    job = app.handler(name="work")(lambda number: send(number)).submit(2, id="a")
    direct = BackgroundCall(lambda: send(1))
    provider.wait_until_entered()
    with app.worker():
        wait_until(lambda: status(job) == ("waiting", "limit"))
        provider.open()

        assert job.result(TIMEOUT_SECONDS) == direct.result()


def test_caller_learns_of_a_result_in_its_process_without_polling(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Waiters, "poll", polls := Stub(None))
    job = app.handler(name="work")(lambda _: "done").submit(1, id="a")
    caller = BackgroundCall(lambda: asyncio.run(job.result_async()))
    wait_until(lambda: polls.count)
    app.recover()

    assert caller.result() == "done"


def test_callers_are_woken_only_when_a_job_has_a_result(site: Site, app: App, spy: Spy) -> None:
    app.handler(name="remind")(lambda _: app.sleep("nap", 60)).submit(1, id="a")
    wakeups = spy(Waiters, "notify")
    site.run()

    assert [job for _, job in wakeups] == [("remind", "a")]


def test_workers_divide_the_jobs_again_only_when_one_joins(app: App, spy: Spy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "SWEEP_SECONDS", 3600)
    monkeypatch.setattr(services, "_LIVENESS_SECONDS", 3600)
    work, divisions = app.handler(name="work")(lambda _: None), spy(Queue, "share_with")
    with app.worker():
        work.submit(1, id="a").result(TIMEOUT_SECONDS)
        with app.worker():
            work.submit(2, id="b").result(TIMEOUT_SECONDS)
            wait_until(lambda: len(divisions) >= 3)

            assert [len(workers) for _, workers in divisions] == [1, 2, 2]


def test_slow_job_keeps_its_slot(app: App, spy: Spy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "_OVERDUE_SECONDS", 0)
    slow, searches = BlockingStub(), spy(Services, "find_overdue")
    _, second = app.handler(name="work")(lambda _: slow()).submit_all([("1", 1), ("2", 2)])
    with app.worker():
        slow.wait_until_entered()
        searches.clear()
        wait_until(lambda: len(searches) >= 2)
        while_busy = status(second)
        slow.open()

    assert while_busy == ("pending", None)


def test_worker_adds_a_tick_that_a_pause_has_held_back(
    site: Site, app: App, spy: Spy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "SWEEP_SECONDS", 0.001)
    app.schedule(60, name="report")(lambda at: site.done.append(at.minute))
    site.admin.pause("handler", "report", **BY)
    site.clock.advance(60)
    rounds = spy(Queue, "claim")
    with app.worker():
        wait_until(lambda: rounds)
        site.admin.resume("handler", "report", **BY)
        wait_until(lambda: site.done)

    assert site.done == [1]


def test_tick_is_added_between_two_jobs_of_a_backlog(site: Site, app: App) -> None:
    @app.handler
    def work(order: int) -> None:
        site.done.append(order)
        site.clock.advance(60 if order == 1 else 0)

    app.schedule(60, name="report")(lambda _: site.done.append("report"))
    work.submit_all([("1", 1), ("2", 2)])
    site.recover()

    assert site.done == [1, "report", 2]


def test_recovery_moves_every_page_of_the_outbox(cluster: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    first_page = outbox.first_page
    monkeypatch.setattr(outbox, "first_page", lambda reader: first_page(reader)[:1])
    work = cluster.app.handler(name="work")(lambda _: None)
    cluster.admin.pause("handler", "work", **BY)
    with connect(cluster.location) as connection:
        work.submit_all([("a", 1), ("b", 2), ("c", 3)], connection=connection)
    cluster.recover()

    assert [job.id for job in cluster.app.jobs()] == ["a", "b", "c"]


def test_job_whose_end_was_never_sent_to_the_store_runs_again(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = Stub(lambda: monkeypatch.setattr(Queue, "_read_submitted", Stub(JournalBusyError("journal", 1))), "done")
    job = app.handler(name="work")(lambda _: body()).submit(1, id="a")
    with pytest.raises(JournalBusyError):
        site.recover()
    monkeypatch.undo()
    site.recover()

    assert job.result(0) == "done"


def test_job_starts_no_effect_after_its_recovery_was_interrupted(
    site: Site, spy: Spy, monkeypatch: pytest.MonkeyPatch
) -> None:
    app, shutdowns = site.deploy(concurrency=2), spy(Services, "unlist")
    mail = site.effect("mail")

    @app.handler
    def fulfil(order: int) -> None:
        monkeypatch.setattr(Queue, "needs_intake", Stub(SystemExit()))  # As a signal handler would.
        wait_until(lambda: shutdowns)
        mail()

    job = fulfil.submit(1, id="a")
    with pytest.raises(SystemExit):
        site.recover()

    assert (status(job), site.done) == (("pending", None), [])


def test_step_finishes_although_it_is_cancelled_during_a_shutdown(site: Site, app: App, spy: Spy) -> None:
    shutdowns, may_finish = spy(Services, "unlist"), asyncio.Event()

    @app.step
    async def quote() -> None:
        site.done.append("started")
        await may_finish.wait()
        site.done.append("finished")

    @app.handler
    async def fulfil(order: int) -> None:
        task = asyncio.ensure_future(quote())
        await until(lambda: shutdowns)
        task.cancel()
        await asyncio.wait([task])
        may_finish.set()

    fulfil.submit(1, id="a")
    with app.worker():
        wait_until(lambda: site.done)

    assert site.done == ["started", "finished"]
