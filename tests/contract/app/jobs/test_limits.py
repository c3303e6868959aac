"""Concurrency limits, rate limits, `RetryAfter` and pauses."""

import asyncio
import threading
import time
from collections import Counter
from datetime import timedelta
from typing import Any
from unittest import mock

import pytest

from journal import App, NotPerformed, Retry, RetryAfter
from journal.admin import Admin
from journal.app._engine.limits import permits
from journal.app._engine.model.declarations import POLL_SECONDS
from journal.app._engine.running import blocking
from journal.app.worker import services
from journal.errors import LimitExceededError
from tests.contract.app.jobs.limits import LIMITED, seconds
from tests.support.apps import DAY
from tests.support.postgres import sql
from tests.support.races import Races
from tests.support.service import BY, COMPLETED, Site, add_handler, record_of, retire_owner, status
from tests.support.stubs import Boom, Stub
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall, BlockingStub, wait_until


def calling(site: Site, kind: str, body: Any, *operations: Any, **options: Any) -> list[Any]:
    """Submit a job per operation. Each calls `body` once: in its handler, an effect or a step, which has `options`."""
    if kind == "handler":
        work = add_handler(site.app, "work", lambda order: body(order), **options)
    else:
        call = getattr(site.app, kind)(name="send", **options)(lambda order: body(order))
        work = add_handler(site.app, "work", lambda order: call(order))
    return list(work.submit_all((str(operation), operation) for operation in operations))


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
def test_rate_limit_spreads_starts_in_order(site: Site, app: App, kind: str) -> None:
    limit = app.limit("provider", rate=(2, timedelta(seconds=10)))
    calling(site, kind, lambda order: site.done.append((order, seconds(site))), *range(5), limit=limit)
    site.run()
    assert site.done == [(0, 0), (1, 0), (2, 10), (3, 10), (4, 20)]


def test_high_rate_holds_in_every_window(site: Site) -> None:
    app = site.deploy(wait_timeout=0)
    send = app.step(name="send", once_per=lambda number: number, limit=app.limit("provider", rate=(70, 1)))(
        lambda number: 0
    )
    starts = []
    for number in range(200):
        site.clock.advance(0.01)
        try:
            send(number)
        except LimitExceededError:
            continue
        starts.append(site.clock())
    assert len(starts) > 130
    assert all(later - earlier >= 10**9 for earlier, later in zip(starts, starts[70:], strict=False))


def test_delayed_call_has_no_intent_and_jobs_are_woken_only_when_they_can_run(site: Site, app: App) -> None:
    send = site.effect("send", limit=app.limit("provider", rate=(1, 10)), retry=Retry(attempts=1))
    executions: Counter[int] = Counter()
    work = add_handler(app, "work", lambda order: [executions.update([order]), send()])
    jobs = work.submit_all((str(number), number) for number in range(6))
    site.recover()
    assert [status(job) for job in jobs] == [COMPLETED] + [LIMITED] * 5
    assert (jobs[1].info().wait, len(list(app.journal.effects()))) == ("provider", 1)

    site.run()
    assert list(executions.values()) == [1, 2, 2, 2, 2, 2]


def test_woken_job_whose_commit_was_overtaken_tries_again_at_once(site: Site, app: App, races: Races) -> None:
    def overtake() -> None:
        for order in (4, 5):
            send(order)
            site.clock.advance(1)

    send = site.effect("send", once_per=lambda order: order, limit=app.limit("provider", rate=(2, 1)))
    add_handler(app, "work", lambda order: send(order)).submit_all([("1", 1), ("2", 2), ("3", 3)])
    site.recover()
    races.before(permits.Permit, "taker", overtake)
    site.recover(after=1)
    assert (site.done, len(site.logger.named("job_started"))) == (["send"] * 5, 4)


def test_new_calls_do_not_overtake_waiting_ones(site: Site, app: App) -> None:
    send = app.effect(name="send", limit=app.limit("provider", rate=(1, 10)))(lambda order: site.done.append(order))
    work = add_handler(app, "work", lambda order: send(order))
    work.submit_all([("1", 1), ("2", 2), ("3", 3)])
    for number in range(4, 7):
        site.recover()
        site.clock.advance(10)
        work.submit(number, id=str(number))
    site.run()
    assert site.done == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("busy_seconds,order", [(4, ["ann-2", "ann-3"]), (6, ["ann-3", "ann-2"])])
def test_limit_keeps_room_for_five_seconds_if_the_worker_is_busy(
    site: Site, busy_seconds: int, order: list[str]
) -> None:
    app = site.deploy(concurrency=1)
    limit = app.limit("customer", rate=(1, 10))

    @app.handler(limit=limit.by(lambda name: name.partition("-")[0]))
    def work(name: str) -> None:
        site.done.append(name)
        if name == "eve":
            site.clock.advance(busy_seconds)

    work.submit_all((name, name) for name in ("ann-1", "ann-2"))
    site.recover()
    work.submit_all((name, name) for name in ("eve", "ann-3"))
    site.clock.advance(10)
    site.run()
    assert site.done == ["ann-1", "eve", *order]


def test_limit_counts_attempts_and_lookups_but_not_replays(site: Site, app: App) -> None:
    answers = Stub(TimeoutError(), NotPerformed(), "sent")

    def call() -> Any:
        site.done.append(seconds(site))
        return answers()

    send = app.effect(name="send", limit=app.limit("provider", rate=(1, 100)), grace=0)(call)
    send.reconcile(call)
    job = add_handler(app, "work", lambda _: [send(), app.sleep("nap", 1)]).submit(1, id="a")
    site.run()
    assert (status(job), site.done, seconds(site)) == (COMPLETED, [0, 100, 200], 201)


@pytest.mark.parametrize("kind", ["handler", "effect", "step"])
def test_concurrency_limit_holds_across_workers(site: Site, kind: str) -> None:
    app = site.deploy(concurrency=3)
    slots, pair = threading.Semaphore(2), threading.Barrier(2)

    def body(order: int) -> bool:
        has_slot = slots.acquire(blocking=False)
        pair.wait(TIMEOUT_SECONDS)
        slots.release()
        return has_slot

    jobs = calling(site, kind, body, *range(8), limit=app.limit("provider", concurrency=2))
    with app.worker(), app.worker():
        assert [job.result(TIMEOUT_SECONDS) for job in jobs] == [True] * 8


@pytest.mark.parametrize("kind", ["handler", "effect"])
def test_backlog_of_one_value_does_not_use_up_a_shared_limit(site: Site, app: App, kind: str) -> None:
    limits = [app.limit("provider", rate=(2, 10)), app.limit("customers", rate=(1, 100)).by(lambda order: order[0])]
    orders = ["a1", "a2", "a3", "b1", "c1", "d1", "b2"]
    calling(site, kind, lambda order: site.done.append((order, seconds(site))), *orders, limit=limits)
    site.run()
    assert site.done == [("a1", 0), ("b1", 0), ("c1", 10), ("d1", 10), ("a2", 100), ("b2", 100), ("a3", 200)]


def test_backlog_of_one_value_is_put_in_line_in_batches(site: Site, app: App) -> None:
    limit = app.limit("customers", rate=(1, 100)).by(lambda order: order[0])
    work = add_handler(app, "work", lambda order: site.done.append(order), limit=limit)
    work.submit_all([*((f"a{number}", f"a{number}") for number in range(40)), ("b", "b")])
    with mock.patch.object(app.journal._store, "commit", wraps=app.journal._store.commit) as commit:
        site.recover()
    assert (site.done, status(work.job("a1"))) == (["a0", "b"], ("pending", "limit"))
    assert commit.call_count < 10


def test_job_of_a_value_whose_line_has_emptied_starts(site: Site, app: App) -> None:
    @app.handler(limit=app.limit("customers", rate=(1, 100)).by(lambda order: order[0]))
    def work(order: str) -> None:
        site.done.append(order)
        if order == "b1":
            work.job("a2").cancel()
            site.clock.advance(100)
            work.submit("a3", id="a3")

    work.submit_all((order, order) for order in ("a1", "a2", "b1"))
    site.recover()
    assert site.done == ["a1", "b1", "a3"]


def test_job_moves_to_the_line_of_the_next_limit_without_running(site: Site, app: App) -> None:
    limits = [app.limit("provider", rate=(1, 25)), app.limit("customers", rate=(1, 10)).by(lambda order: order[0])]
    calling(site, "effect", lambda order: site.done.append((order, seconds(site))), "a1", "a2", "b1", limit=limits)
    site.run()
    assert [time for _, time in site.done] == [0, 25, 50]
    assert len(site.logger.named("job_started")) == 5


def test_equal_values_share_a_count_and_a_call_takes_it_once(site: Site, app: App) -> None:
    accounts = app.limit("accounts", rate=(1, 10))
    limits = [accounts.by(lambda order: order[0]), accounts.by(lambda order: order[1])]
    calling(site, "effect", lambda order: site.done.append((order, seconds(site))), "aa", "ba", "cd", limit=limits)
    site.run()
    assert site.done == [("aa", 0), ("cd", 0), ("ba", 10)]


def test_waiting_job_holds_no_slot(site: Site, app: App) -> None:
    one = app.limit("one", concurrency=1)
    child = add_handler(app, "child", lambda number: number, limit=one)

    @app.handler(limit=one)
    def parent(count: int) -> int:
        return sum(job.result() for job in child.submit_all((str(number), number) for number in range(count)))

    job = parent.submit(4, id="a")
    site.recover()
    assert job.result(0) == 6


def test_cancelled_waiter_gives_up_its_place(site: Site, app: App) -> None:
    jobs = calling(site, "effect", site.done.append, 1, 2, 3, limit=app.limit("provider", rate=(1, 10)))
    site.recover()
    jobs[1].cancel()
    site.recover(after=10)
    assert site.done == [1, 3]


def test_woken_job_that_takes_another_path_frees_its_reservation(site: Site, app: App) -> None:
    send = app.effect(name="send", limit=app.limit("provider", rate=(1, 10)))(lambda order: site.done.append(order))
    work = add_handler(app, "work", lambda order: None if order == 2 and seconds(site) else send(order))
    work.submit_all([("1", 1), ("2", 2), ("3", 3)])
    site.recover()
    site.recover(after=10)
    assert site.done == [1, 3]


def test_raised_bound_wakes_the_waiting_jobs(site: Site) -> None:
    for rate in (1, 3):
        limit = site.deploy().limit("provider", rate=(rate, DAY))
        calling(site, "effect", site.done.append, 1, 2, 3, limit=limit)
        site.recover()
        assert len(site.done) == rate


def test_async_branches_take_turns_under_a_limit(site: Site, app: App) -> None:
    running = []

    @app.effect(limit=app.limit("provider", concurrency=2))
    async def send(number: int) -> int:
        running.append(number)
        await asyncio.sleep(0.002)
        count = len(running)
        running.remove(number)
        return count

    @app.handler
    async def campaign(count: int) -> int:
        return max(await asyncio.gather(*map(send, range(count))))

    job = campaign.submit(6, id="a")
    site.run()
    assert job.result(0) <= 2


def test_branch_that_waits_for_a_limit_sleeps_between_its_tries(site: Site, app: App) -> None:
    @app.effect(limit=app.limit("provider", concurrency=1))
    async def send(number: int) -> None:
        await asyncio.to_thread(wait_until, lambda: block.called)
        await asyncio.sleep(4 * POLL_SECONDS)

    @app.handler
    async def campaign(count: int) -> None:
        await asyncio.gather(*map(send, range(count)))

    campaign.submit(2, id="a")
    started_at = time.monotonic()
    with mock.patch.object(blocking, "block", wraps=blocking.block) as block:
        assert app.recover().completed == 1

    pauses_max = (time.monotonic() - started_at) / POLL_SECONDS
    assert block.call_count <= pauses_max + 3  # The other branch's progress ends a few pauses early.


def test_waiting_branches_start_together_when_a_rate_allows_it(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blocking, "POLL_SECONDS", 2 * TIMEOUT_SECONDS)  # No branch may depend on the next poll.
    started: list[int] = []

    def half_are_waiting() -> bool:
        waiting = {call.args[1] for call in block.call_args_list}
        return len(started) == len(waiting) == 4

    @app.effect(limit=app.limit("provider", rate=(4, 10)))
    async def send(number: int) -> None:
        started.append(number)
        if len(started) == 1:  # This is the only call that ends before all have started.
            await asyncio.to_thread(wait_until, half_are_waiting)
            site.clock.advance(10)
        else:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await all_others.wait()

    @app.handler
    async def campaign(count: int) -> None:
        await asyncio.gather(*map(send, range(count)))

    all_others = asyncio.Barrier(7)
    campaign.submit(8, id="a")
    with mock.patch.object(blocking, "block", wraps=blocking.block) as block:
        assert app.recover().completed == 1


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_direct_call_raises_when_the_limit_stays_full(site: Site, kind: str) -> None:
    app = site.deploy(wait_timeout=0)
    send = getattr(app, kind)(name="send", once_per=lambda order: order, limit=app.limit("provider", rate=(1, 10)))(
        lambda order: order
    )
    assert send(1) == send(1) == 1
    with pytest.raises(LimitExceededError) as caught:
        send(2)
    assert (caught.value.name, caught.value.retry_at) == ("provider", site.clock() + 10**10)
    site.clock.advance(10)
    assert send(2) == 2


def test_direct_call_waits_for_a_slot(site: Site, app: App) -> None:
    first = BlockingStub(1)
    body = Stub(first, 2)
    send = app.effect(name="send", once_per=lambda order: order, limit=app.limit("one", concurrency=1))(
        lambda order: body()
    )
    holder = BackgroundCall(lambda: send(1))
    first.wait_until_entered()
    waiter = BackgroundCall(lambda: send(2))
    waiter.wait_until_blocked()
    assert body.count == 1
    first.open()
    assert (holder.result(), waiter.result()) == (1, 2)


@pytest.mark.parametrize("kind", ["effect", "step"])
@pytest.mark.parametrize("has_limit", [False, True])
def test_retry_after_holds_the_limit_or_else_the_call_and_uses_no_attempt(
    site: Site, app: App, kind: str, has_limit: bool
) -> None:
    answers = Stub(RetryAfter(30), RetryAfter(timedelta(0)), None)
    limit = app.limit("provider", concurrency=5) if has_limit else None

    def send(order: int) -> None:
        site.done.append(seconds(site))
        answers()

    jobs = calling(site, kind, send, 1, 2, limit=limit, retry=Retry(attempts=1))
    site.run()
    expected = [0, 30, 31, 31] if has_limit else [0, 0, 1, 30]
    assert (site.done, list(map(status, jobs))) == (expected, [COMPLETED] * 2)


def test_one_hosts_retry_after_does_not_stop_other_hosts(site: Site, app: App) -> None:
    sockets = app.limit("sockets", concurrency=20)

    @app.effect(once_per=lambda host: host, limit=[sockets, app.limit("host", concurrency=3).by(lambda host: host)])
    def post(host: str) -> None:
        if host == "angry":
            raise RetryAfter(DAY)

    with pytest.raises(RetryAfter):
        post("angry")
    job = add_handler(app, "webhook", lambda host: post(host)).submit("calm", id="1")
    site.recover()
    assert status(job) == COMPLETED


def test_shorter_retry_after_does_not_end_a_longer_one(site: Site) -> None:
    app = site.deploy(wait_timeout=0)

    @app.effect(once_per=lambda delay: delay, limit=app.limit("provider", concurrency=2))
    def send(delay: int) -> None:
        if delay == 1:
            with pytest.raises(RetryAfter):
                BackgroundCall(lambda: send(60)).result()
        raise RetryAfter(delay)

    with pytest.raises(RetryAfter):
        send(1)
    assert site.admin.status().limits[0].held_until == site.clock() + 60 * 10**9


@pytest.mark.parametrize("header,seconds", [("30", 30), (None, 5)])
def test_retry_after_accepts_a_raw_header(site: Site, app: App, header: str | None, seconds: int) -> None:
    headers = [header]

    @app.effect
    def send() -> None:
        if headers:
            raise RetryAfter(headers.pop())

    job = add_handler(app, "webhook", lambda _: send()).submit(1, id="1")
    site.recover()
    site.recover(after=seconds - 1)
    assert status(job) == LIMITED
    site.recover(after=1)
    assert status(job) == COMPLETED


def test_retry_after_holds_only_its_by_value(site: Site, app: App) -> None:
    answers = Stub(RetryAfter(30), None)
    limit = app.limit("customers", concurrency=5).by(lambda order: order[0])
    jobs = calling(site, "effect", lambda _: answers(), "a1", "a2", "b1", limit=limit)
    site.recover()
    assert list(map(status, jobs)) == [LIMITED, LIMITED, COMPLETED]


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_call_that_meets_only_retry_after_for_a_day_is_exhausted(site: Site, kind: str) -> None:
    send = Stub(RetryAfter(10 * DAY))
    (job,) = calling(site, kind, send, 1)
    site.run()
    assert (status(job), send.count, seconds(site)) == (("parked", "retries-exhausted"), 2, DAY)


@pytest.mark.parametrize("last,end", [("found", COMPLETED), (RetryAfter(DAY), ("parked", "retries-exhausted"))])
def test_retry_after_from_a_lookup_proves_nothing(site: Site, app: App, last: Any, end: Any) -> None:
    send, find = Stub(TimeoutError()), Stub(RetryAfter(100), last)
    charge = app.effect(name="charge", grace=0)(lambda: send())
    charge.reconcile(lambda: find())
    job = add_handler(app, "work", lambda _: charge()).submit(1, id="a")
    site.run()
    assert (status(job), send.count) == (end, 1)


@pytest.mark.parametrize("kind", ["effect", "step"])
def test_retry_after_in_a_direct_call_holds_only_that_call(site: Site, kind: str) -> None:
    app = site.deploy(wait_timeout=0)
    answers = Stub(RetryAfter(30), "sent")
    send = getattr(app, kind)(name="send", once_per=lambda order: order)(lambda order: answers())
    with pytest.raises(RetryAfter):
        send(1)
    with pytest.raises(LimitExceededError, match="send"):
        send(1)
    assert send(2) == "sent"
    site.clock.advance(30)
    assert send(1) == "sent"


def test_background_lookup_obeys_limits_and_retry_after(site: Site, app: App) -> None:
    find = Stub(RetryAfter(100), "found")
    send = app.effect(name="send", once_per=lambda order: order, limit=app.limit("provider", rate=(1, 10)))(
        lambda order: 1 / 0
    )
    send.reconcile(lambda: [site.done.append(seconds(site)), find()])
    with pytest.raises(Exception, match="ZeroDivisionError"):
        send(1)
    for pause in (0, 10, 50, 50):
        site.recover(after=pause)
    assert site.done == [10, 110]


def test_unused_counts_leave_no_rows(site: Site, app: App) -> None:
    limit = app.limit("customers", concurrency=1, rate=(5, 10)).by(lambda order: order)
    calling(site, "effect", Stub(Boom(), None), 1, 2, limit=limit)
    site.recover()
    site.recover(after=10)
    assert app.journal._store.count(b"\x39") == app.journal._store.count(b"\x27") == 0


@pytest.mark.parametrize(
    "options,error",
    [
        ({}, ValueError),
        ({"concurrency": 0}, ValueError),
        ({"concurrency": 2**63}, ValueError),
        ({"concurrency": "2"}, TypeError),
        ({"rate": 5}, TypeError),
        ({"rate": (0, 1)}, ValueError),
        ({"rate": (1, 0)}, ValueError),
    ],
)
def test_bad_bound_is_refused(options: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        App(":memory:").limit("provider", **options)


def test_misused_limit_is_refused_at_decoration() -> None:
    app = App(":memory:")
    limit = app.limit("provider", concurrency=1)
    app.step(name="quote", limit=limit)(lambda: None)
    with pytest.raises(ValueError, match="already declared"):
        app.limit("provider", concurrency=2)
    with pytest.raises(ValueError, match="both handlers and calls"):
        add_handler(app, "work", lambda _: None, limit=limit)
    with pytest.raises(TypeError, match="'customer'"):
        app.effect(name="send", limit=limit.by(lambda customer: customer))(lambda order: None)
    with pytest.raises(ValueError, match="another app"):
        App(":memory:").step(limit=limit)
    with pytest.raises(ValueError, match="already has a by"):
        limit.by(str).by(str)
    with pytest.raises(TypeError, match="plain function"):
        limit.by("customer")  # type: ignore[arg-type]  # the mistake


def test_paused_handler_starts_nothing_until_it_is_resumed(site: Site, app: App) -> None:
    work = add_handler(app, "work", lambda _: app.sleep("nap", 60))
    sleeping = work.submit(1, id="a")
    site.recover()
    assert [site.admin.pause("handler", "work", **BY) for _ in range(2)] == [True, False]
    new = work.submit(1, id="b")
    site.run()
    assert (status(sleeping), status(new)) == (("waiting", "sleep"), ("pending", None))
    assert [(pause.name, pause.actor) for pause in site.admin.status().pauses] == [("work", "ann")]

    assert [site.admin.resume("handler", "work", **BY) for _ in range(2)] == [True, False]
    site.run()
    assert status(sleeping) == status(new) == COMPLETED


def test_pause_stops_a_worker_that_has_already_read_the_backlog(site: Site, app: App) -> None:
    work = add_handler(app, "work", lambda order: [site.done.append(order), site.admin.pause("handler", "work", **BY)])
    work.submit_all([("1", 1), ("2", 2)])
    site.recover()
    assert site.done == [1]


def test_paused_handler_does_not_hold_up_the_line_of_a_limit(site: Site, app: App) -> None:
    send = app.effect(name="send", limit=app.limit("provider", rate=(1, 10)))(lambda order: site.done.append(order))
    add_handler(app, "bulk", lambda order: send(order)).submit_all([("1", 1), ("2", 2)])
    site.recover()
    add_handler(app, "mail", lambda order: send(order)).submit(3, id="3")
    site.recover(after=1)
    site.admin.pause("handler", "bulk", **BY)
    site.recover(after=9)
    assert site.done == [1, 3]


@pytest.mark.parametrize("has_limit", [False, True])
def test_job_waits_for_a_paused_effect_while_lookups_continue(site: Site, has_limit: bool) -> None:
    app = site.deploy(wait_timeout=0)
    send, find = Stub(TimeoutError(), "sent"), Stub(NotPerformed())
    limit = app.limit("provider", concurrency=1) if has_limit else None
    charge = app.effect(name="charge", once_per=lambda order: order, limit=limit)(lambda order: send())
    charge.reconcile(lambda: find())
    job = add_handler(app, "work", lambda order: charge(order)).submit(1, id="a")
    site.recover()
    site.admin.pause("effect", "charge", **BY)
    site.run()
    assert (status(job), send.count, record_of(app, ("charge", 1)).phase) == (("waiting", "paused"), 1, "failed")
    with pytest.raises(LimitExceededError) as caught:
        charge(2)
    assert (caught.value.name, caught.value.retry_at) == ("charge", None)

    site.admin.resume("effect", "charge", **BY)
    site.run()
    assert job.result(0) == "sent"


@pytest.mark.parametrize("kind,name", [("handler", "charge"), ("effect", "work"), ("step", "quote")])
def test_unknown_name_cannot_be_paused(site: Site, app: App, kind: Any, name: str) -> None:
    site.effect("charge")
    add_handler(app, "work", lambda _: None)
    with pytest.raises(ValueError, match=kind):
        site.admin.pause(kind, name, **BY)


def test_slot_of_a_dead_process_is_freed(cluster: Site) -> None:
    hung = BlockingStub()
    old = cluster.deploy()
    calling(cluster, "step", hung, 1, limit=old.limit("one", concurrency=1))
    with old.worker(shutdown_timeout=0):
        hung.wait_until_entered()
    new = cluster.start()
    jobs = calling(cluster, "step", cluster.done.append, 1, 2, limit=new.limit("one", concurrency=1))
    try:
        cluster.recover()
        assert list(map(status, jobs)) == [LIMITED] * 2
        retire_owner(old, by=new)
        cluster.recover()
        assert sorted(cluster.done) == [1, 2]
    finally:
        hung.open()
    wait_until(lambda: hung.count == 1)


def sender(app: App, concurrency: int, body: Any) -> Any:
    """Declare an effect for direct calls under a limit."""
    limit = app.limit("provider", concurrency=concurrency)
    return app.effect(name="send", once_per=lambda order: order, limit=limit)(lambda order: body())


def test_lowered_limit_counts_the_calls_of_the_old_deployment(cluster: Site) -> None:
    running = BlockingStub()
    send_old = sender(cluster.deploy(), 1_000_000, running)
    send_new = sender(cluster.start(wait_timeout=0), 1, lambda: "sent")
    old = BackgroundCall(lambda: send_old(1))
    running.wait_until_entered()
    with pytest.raises(LimitExceededError):
        send_new(2)
    running.open()
    old.result()
    assert send_new(2) == "sent"


def test_process_that_was_given_up_does_not_free_the_slot_of_its_successor(cluster: Site) -> None:
    first, second = BlockingStub(), BlockingStub()
    old, new = cluster.deploy(), cluster.start()
    send_old, send_new = sender(old, 1, first), sender(new, 1, second)
    late = BackgroundCall(lambda: send_old(1))
    first.wait_until_entered()
    retire_owner(old, by=new)
    successor = BackgroundCall(lambda: send_new(2))
    second.wait_until_entered()
    first.open()
    late.result()
    (limit,) = Admin(new.journal).status().limits
    second.open()
    successor.result()
    assert (limit.running, limit.concurrency, limit.is_saturated) == (1, 1, True)


def test_slot_is_freed_again_if_a_failover_has_lost_its_release(cluster: Site) -> None:
    app, url, running = cluster.deploy(wait_timeout=0), str(cluster.location), BlockingStub()

    @app.step(once_per=lambda name: name, limit=app.limit("two", concurrency=2))
    def fetch(name: str) -> None:
        if name == "slow":
            running()
        if name == "lost":
            sql(url, "CREATE TABLE old_log AS TABLE log; CREATE TABLE old_map AS TABLE map")

    def slots_in_use() -> int:
        app.journal._handle._on_heartbeat()
        return Admin(app.journal).status().limits[0].running

    slow = BackgroundCall(lambda: fetch("slow"))
    try:
        running.wait_until_entered()
        fetch("lost")
        sql(url, "TRUNCATE log, map; INSERT INTO log TABLE old_log; INSERT INTO map TABLE old_map")

        wait_until(lambda: slots_in_use() < 2)
        assert slots_in_use() == 1
    finally:
        running.open()
    slow.result()


@pytest.mark.parametrize("has_limit", [False, True])
def test_resuming_an_effect_ends_its_retry_after(site: Site, app: App, has_limit: bool) -> None:
    send = Stub(RetryAfter(86_400), "sent")
    limit = app.limit("customers", concurrency=1).by(lambda customer: customer) if has_limit else None
    mail = app.effect(name="mail", limit=limit)(lambda customer: send())
    job = add_handler(app, "work", lambda customer: mail(customer)).submit("ann", id="a")
    site.recover()
    assert status(job) == ("waiting", "limit")

    assert [site.admin.resume("effect", "mail", **BY) for _ in range(2)] == [True, False]
    site.recover()
    assert job.result(0) == "sent"


def test_handler_frees_its_slot_in_a_limit_when_it_completes(site: Site, app: App) -> None:

    @app.handler(limit=app.limit("one", concurrency=1))
    def work(order: int) -> None:
        site.done.append(order)

    work.submit_all([("1", 1), ("2", 2)])
    site.recover()

    assert site.done == [1, 2]


def test_job_that_retries_gets_in_line_for_a_limit_behind_earlier_ones(site: Site, app: App) -> None:
    prepare = Stub(Boom(), None)

    @app.effect(limit=app.limit("provider", rate=(1, 100)))
    def send(name: str) -> None:
        site.done.append(name)

    @app.handler
    def work(name: str) -> None:
        prepare()
        send(name)

    work.submit_all((name, name) for name in ("retried", "first", "second"))
    site.run()

    assert site.done == ["first", "second", "retried"]


def test_older_job_with_two_limits_goes_before_a_younger_one_that_has_not_started(site: Site, app: App) -> None:
    slow, fast = app.limit("slow", rate=(1, 100)), app.limit("fast", rate=(1, 10))
    limits = {"slow": [slow], "both": [slow, fast], "fast": [fast]}
    effects = {name: site.effect(name, limit=limit) for name, limit in limits.items()}

    @app.handler
    def work(name: str) -> None:
        effects[name]()

    work.submit_all([("1", "slow"), ("2", "both")])
    site.recover()
    work.submit_all([("3", "fast"), ("4", "fast")])
    site.recover(after=1)
    site.recover(after=100)

    assert site.done == ["slow", "fast", "both"]


def test_worker_learns_of_a_free_slot_in_a_limit_without_polling(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(services, "POLL_SECONDS", DAY)
    provider = BlockingStub()

    @app.effect(once_per=lambda order: order, limit=app.limit("one", concurrency=1))
    def send(order: int) -> Any:
        return provider()

    @app.handler
    def work(order: int) -> Any:
        return send(order)

    job = work.submit(2, id="a")
    direct = BackgroundCall(lambda: send(1))
    provider.wait_until_entered()
    with app.worker():
        wait_until(lambda: status(job) == ("waiting", "limit"))
        provider.open()

        assert job.result(TIMEOUT_SECONDS) == direct.result()
