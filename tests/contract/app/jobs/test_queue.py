"""Which job runs next.

Tests of the order use one slot. With two, a job whose thread starts late can be overtaken by jobs that were claimed
after it.
"""

from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from journal import Accepted, App, JobCancelledError, NotPerformed, Retry
from journal.app._engine.queue import lane_table, lanes
from journal.app.worker import services
from tests.support.keys import key_in_job
from tests.support.service import BY, COMPLETED, Site, add_handler, error_of, status
from tests.support.stubs import Stub
from tests.support.threads import TIMEOUT_SECONDS, wait_until


def recording(site: Site, name: str = "work", **options: Any) -> Any:
    """Declare a handler that adds its operation to `done`."""
    return add_handler(site.app, name, lambda operation: site.done.append(operation), **options)


def submit_each(handler: Any, *operations: Any) -> list[Any]:
    return list(handler.submit_all((str(operation), operation) for operation in operations))


def test_handlers_take_turns(site: Site) -> None:
    submit_each(recording(site, "bulk"), "b1", "b2", "b3")
    submit_each(recording(site, "mail"), "m1", "m2")
    site.recover()
    assert site.done == ["b1", "m1", "b2", "m2", "b3"]


def test_new_and_resumed_jobs_take_turns_in_the_order_in_which_they_became_due(site: Site, app: App) -> None:
    @app.handler
    def work(seconds: int) -> None:
        if seconds > 0:
            app.sleep("nap", seconds)
        site.done.append(seconds)

    submit_each(work, 30, 10, 20)
    site.recover()
    submit_each(work, -1, -2, -3)
    site.recover(after=60)
    assert site.done in ([-1, 10, -2, 20, -3, 30], [10, -1, 20, -2, 30, -3])


@pytest.mark.parametrize("size", [20, pytest.param(10_000, marks=pytest.mark.slow)])
def test_new_job_is_among_the_next_while_one_ordered_value_has_a_backlog(site: Site, app: App, size: int) -> None:
    submitted_at: list[int] = []

    @app.handler(ordered_by=lambda name: name[0])
    def work(name: str) -> None:
        site.done.append(name)
        if name == "a0":  # Wait until the others are queued.
            wait_until(lambda: work.job(f"a{size - 1}").info().position)
        if name == "a5":
            work.submit("new", id="new")
            submitted_at.append(len(site.done))

    submit_each(work, *(f"a{number}" for number in range(size)))
    with app.worker():
        wait_until(lambda: "new" in site.done)
    assert site.done.index("new") < submitted_at[0] + 4


def test_new_job_is_among_the_next_while_others_retry_without_end(site: Site, app: App) -> None:
    @app.handler(retry=Retry(attempts=10**9, initial=0))
    def work(name: str) -> None:
        site.done.append(name)
        if name != "new":
            raise ConnectionError

    @app.on_error
    def submit_once_all_have_failed(error: BaseException, job: Any) -> None:
        if len(set(site.done)) == 100 and not submitted_at:
            work.submit("new", id="new")
            submitted_at.append(len(site.done))

    submitted_at: list[int] = []
    submit_each(work, *map(str, range(100)))
    with app.worker():
        wait_until(lambda: "new" in site.done)
    assert site.done.index("new") < submitted_at[0] + 4


def test_small_ordered_value_starts_before_busy_ones_are_drained(site: Site) -> None:
    recording(site, ordered_by=lambda tenant: tenant).submit_all(
        (str(n), t) for n, t in enumerate("a" * 20 + "b" * 20 + "z")
    )
    site.recover()
    assert site.done[:3] == ["a", "b", "z"]


def test_backlog_of_several_pages_runs_once_in_order(site: Site) -> None:
    work = recording(site)
    submit_each(work, *range(270))
    work.job("260").cancel()
    assert site.admin.status().pending == 269
    assert site.recover().cursor == site.app.journal.head()
    assert site.done == [number for number in range(270) if number != 260]


def test_higher_priority_runs_first_but_never_overrides_the_order(site: Site) -> None:
    work = recording(site, priority=lambda name: int(name[1]), ordered_by=lambda name: name[0])
    submit_each(work, "a1", "a9", "b5", "c3", "d5")
    site.recover()
    assert site.done == ["b5", "d5", "c3", "a1", "a9"]


def test_priority_applies_across_a_long_backlog_and_to_late_arrivals(site: Site, app: App) -> None:
    @app.handler(priority=lambda number: number // 1000)
    def work(number: int) -> None:
        site.done.append(number)
        if number == 0:
            work.submit(2000, id="late")

    jobs = submit_each(work, *range(260), 1000)
    for job in jobs[3:-1]:
        job.cancel()
    site.recover()
    assert site.done == [1000, 0, 2000, 1, 2]


@pytest.mark.parametrize("option", ["priority", "labels", "limit"])
@pytest.mark.parametrize("bad", [ZeroDivisionError(), object()])
def test_failing_function_parks_only_its_job_until_it_is_fixed(site: Site, option: str, bad: Any) -> None:
    good = {"priority": 1, "labels": {"customer": "ann"}, "limit": "ann"}[option]
    for is_fixed in (False, True):
        app = site.deploy()

        def function(name: str) -> Any:
            return Stub(bad)() if name == "bad" and not is_fixed else good

        value: Any = app.limit("customers", concurrency=1).by(function) if option == "limit" else function
        jobs = submit_each(recording(site, **{option: value}), "bad", "good")
        site.recover()
        assert list(map(status, jobs)) == [COMPLETED if is_fixed else ("parked", "invalid-operation"), COMPLETED]


@pytest.mark.parametrize("priority", [2**63, -(2**63)])
@pytest.mark.invalid_input
def test_priority_must_be_in_range(site: Site, priority: int) -> None:
    (job,) = submit_each(recording(site, priority=lambda number: number), priority)
    site.recover()
    assert "above -2**63 and below 2**63" in error_of(job)


def test_worker_runs_only_the_selected_handlers(site: Site, app: App) -> None:
    mail, video = recording(site, "mail"), recording(site, "video")
    waiting, selected = video.submit("v", id="v"), mail.submit("m", id="m")
    with app.worker(handlers=["mail"], concurrency=3):
        selected.result(TIMEOUT_SECONDS)
        assert [(worker.handlers, worker.concurrency) for worker in site.admin.status().workers] == [(("mail",), 3)]
    assert status(waiting) == ("pending", None)
    with pytest.raises(ValueError, match="unknown handler 'sms'"), app.worker(handlers=["sms"]):
        pass


@pytest.mark.parametrize("options", [{}, {"ordered_by": lambda number: number % 20}])
def test_workers_share_a_backlog_and_run_each_job_once(site: Site, options: Any) -> None:
    app = site.deploy(concurrency=2)
    work = recording(site, **options)
    with app.worker(), app.worker(), app.worker():
        submit_each(work, *range(90))
        wait_until(lambda: len(list(app.jobs(status="completed"))) == 90)
    assert Counter(site.done) == Counter(range(90))


def test_later_operation_replaces_one_that_has_not_started(site: Site) -> None:
    index = recording(site, ordered_by=lambda edit: edit[0], debounce=10)
    first, other = submit_each(index, "a1", "b1")
    site.recover(after=6)
    assert status(first) == ("waiting", "delay")
    second, last = submit_each(index, "a2", "a3")
    site.recover(after=9)
    assert site.done == ["b1"]
    site.recover(after=1)

    assert site.done == ["b1", "a3"]
    assert [status(job) for job in (first, second, last, other)] == [("cancelled", "superseded")] * 2 + [COMPLETED] * 2


def test_maximum_bounds_the_wait_of_a_stream_of_edits(site: Site) -> None:
    index = recording(site, ordered_by=lambda _: 0, debounce=(10, timedelta(seconds=20)))
    for number in range(5):
        index.submit(number, id=str(number))
        site.recover()
        site.recover(after=7)
    site.run()
    assert site.done == [2, 4]


def test_debounced_handler_refuses_a_delay(site: Site) -> None:
    index = recording(site, ordered_by=lambda _: 0, debounce=(5, 60))
    index.submit("now", id="1")
    with pytest.raises(ValueError, match="has debounce"):
        index.submit("tomorrow", id="2", delay=timedelta(days=1))
    site.run(until=60)
    assert site.done == ["now"]


def test_debounce_never_replaces_a_job_that_has_started(site: Site, app: App) -> None:
    @app.handler(ordered_by=lambda _: 0, debounce=0)
    def index(version: int) -> None:
        app.sleep("work", 60)
        site.done.append(version)

    for version in range(4):
        index.submit(version, id=str(version))
        site.recover()
    site.run()
    assert site.done == [0, 3]


def test_parent_of_a_replaced_job_is_woken(site: Site, app: App) -> None:
    index = recording(site, "index", ordered_by=lambda _: 0, debounce=10)

    @app.handler
    def edit(version: int) -> str:
        with pytest.raises(JobCancelledError) as caught:
            index.submit(version, id="old").result()
        return str(caught.value.reason)

    job = edit.submit(1, id="a")
    site.recover()
    index.submit(2, id="new")
    site.recover()
    assert job.result(0) == "superseded"


@pytest.mark.parametrize("options", [{}, {"priority": lambda _: 0}])
@pytest.mark.parametrize("delay", [60, timedelta(minutes=1), datetime(2026, 1, 1, 0, 1, tzinfo=UTC)])
def test_delayed_job_waits_and_holds_up_no_other(site: Site, delay: Any, options: Any) -> None:
    work = recording(site, **options)
    job = work.submit("later", id="later", delay=delay)
    work.submit("later", id="later", delay=1)
    work.submit("now", id="now", delay=datetime(2000, 1, 1, tzinfo=UTC))
    assert (status(job), site.admin.status().waiting) == (("waiting", "delay"), 1)
    assert [info.id for info in site.admin.jobs(status="waiting").jobs] == ["later"]

    site.recover(after=59)
    assert (status(job), job.info().due_at, site.done) == (("waiting", "delay"), site.clock() + 10**9, ["now"])
    site.recover(after=1)
    assert site.done == ["now", "later"]


@pytest.mark.parametrize("delays", [(60, 30), (30, 60)])
def test_delay_never_overrides_the_order(site: Site, delays: tuple[int, int]) -> None:
    work = recording(site, ordered_by=lambda _: 0)
    for number, delay in enumerate(delays):
        work.submit(number, id=str(number), delay=delay)
    site.run()
    assert (site.done, site.clock() // 10**9 % 3600) == ([0, 1], 60)


def test_cancelled_job_holds_its_order_value_until_its_effect_is_settled(site: Site, app: App) -> None:
    send, find = Stub(TimeoutError(), None), Stub(ConnectionError(), "found")
    charge = app.effect(name="charge", grace=600)(lambda: send())
    charge.reconcile(lambda: find())
    first, second = submit_each(add_handler(app, "work", lambda _: charge(), ordered_by=lambda _: 0), 1, 2)
    site.recover()
    first.cancel()
    site.recover()
    assert (status(second), find.count) == (("pending", None), 1)
    site.recover(after=10)
    assert (status(second), find.count) == (COMPLETED, 2)


def test_cancelled_job_holds_its_order_value_for_the_grace_period_at_most(site: Site, app: App) -> None:
    send = Stub(TimeoutError(), None)
    charge = app.effect(name="charge", once_per=lambda order: order, idempotent="forever", grace=600)(
        lambda order: send()
    )
    first, second = submit_each(add_handler(app, "work", lambda order: charge(order), ordered_by=lambda _: 0), 1, 2)
    site.recover()
    first.cancel()
    site.recover(after=599)
    assert status(second) == ("pending", None)
    site.recover(after=1)

    assert (status(second), site.admin.status().needs_operator) == (COMPLETED, False)
    assert (charge(1), send.count) == (None, 3)


@pytest.mark.parametrize("end", ["grace", "resolution"])
def test_cancelled_job_holds_its_order_value_while_its_uncertain_request_may_arrive(site: Site, end: str) -> None:
    send = Stub(TimeoutError(), None)
    charge = site.app.effect(name="charge", grace=600)(lambda: send())
    first, second = submit_each(add_handler(site.app, "work", lambda _: charge(), ordered_by=lambda _: 0), 1, 2)
    site.recover()
    assert status(first) == ("parked", "uncertain")
    first.cancel()
    site.recover(after=599)
    assert status(second) == ("pending", None)

    if end == "resolution":
        site.admin.resolve(key_in_job(site.app.journal, "work", first.id, "charge"), Accepted(None), **BY)
    site.recover(after=1 if end == "grace" else 0)
    assert status(second) == COMPLETED


@pytest.mark.parametrize(
    "options, expected", [({}, ("waiting", "grace")), ({"uncertain_after_grace": False}, ("parked", "uncertain"))]
)
def test_next_job_waits_for_the_grace_period_whether_or_not_the_verdict_does(
    site: Site, options: Any, expected: Any
) -> None:
    app, send = site.deploy(**options), Stub(TimeoutError(), None)
    charge = app.effect(name="charge")(lambda: send())
    charge.reconcile(lambda: None)
    first, second = submit_each(add_handler(app, "work", lambda _: charge(), ordered_by=lambda _: 0), 1, 2)
    site.recover()
    site.recover(after=10)
    assert status(first) == expected

    first.cancel()
    site.recover(after=49)
    assert status(second) == ("pending", None)
    site.recover(after=11)
    assert status(second) == COMPLETED


def test_job_that_did_nothing_yet_releases_its_order_value_at_once(site: Site, app: App) -> None:
    send = Stub(NotPerformed(), None)
    charge = app.effect(name="charge")(lambda: send())
    first, second = submit_each(add_handler(app, "work", lambda _: charge(), ordered_by=lambda _: 0), 1, 2)
    site.recover()
    first.cancel()
    site.recover()
    assert status(second) == COMPLETED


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


def test_handlers_take_turns_beyond_the_first_page_of_ready_jobs(
    site: Site, app: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(services, "POLL_SECONDS", 3600)
    for module in (lanes, lane_table):
        monkeypatch.setattr(module, "PAGE_JOBS", 2)

    @app.handler
    def resume(name: str) -> None:
        app.wait_for("approval")
        site.done.append(name)

    @app.handler
    def work(order: int) -> None:
        site.done.append(order)

    jobs = resume.submit_all((name, name) for name in "abcd")
    site.recover()
    for job in jobs:
        job.deliver("approval")
    work.submit_all((str(order), order) for order in range(4))
    site.recover()

    assert site.done == [0, "a", 1, "b", 2, "c", 3, "d"]


@pytest.mark.parametrize("by_site", [False, True])
def test_busiest_value_keeps_its_place_while_a_limit_holds_up_the_queue(site: Site, app: App, by_site: bool) -> None:
    search = app.limit("search", rate=(1, 1))

    @app.handler(ordered_by=lambda page: page, debounce=(2, 4), limit=search.by(lambda _: 1) if by_site else search)
    def reindex(page: str) -> None:
        site.done.append(page)

    submit_each(reindex, "old0", "old1", "old2", "old3", "old4")
    for second in range(9):
        reindex.submit_all([(f"new{second}", f"new{second}"), (f"home{second}", "home")])
        site.recover()
        site.recover(after=1)

    assert site.done == ["old0", "old1", "old2", "old3", "old4", "new0", "home", "new1"]


def test_burst_keeps_the_place_and_the_priority_of_its_first_job(site: Site) -> None:
    index = recording(site, ordered_by=lambda edit: edit[0], priority=lambda edit: edit.count("!"), debounce=5)
    for edit in ("a1", "b1", "c1!", "a2", "c2"):
        index.submit(edit, id=edit)
        site.recover()
    site.run()
    assert site.done == ["c2", "a2", "b1"]


@pytest.mark.parametrize("options", [{"priority": lambda _: 0}, {"ordered_by": lambda number: number, "debounce": 0}])
def test_jobs_start_while_their_process_keeps_submitting(
    site: Site, monkeypatch: pytest.MonkeyPatch, options: Any
) -> None:
    work = recording(site, **options)
    admit, numbers = services.Services.admit, iter(range(1, 6))
    done_at_submission = []

    def admit_and_submit(duties: services.Services) -> bool:
        has_more = admit(duties)
        if number := next(numbers, None):
            work.submit(number, id=str(number))
            done_at_submission.append(len(site.done))
        return has_more

    monkeypatch.setattr(services.Services, "admit", admit_and_submit)
    work.submit(0, id="0")
    site.recover()
    assert done_at_submission == [0, 1, 2, 3, 4]


def test_burst_keeps_the_slot_for_which_its_job_was_woken(site: Site, app: App) -> None:
    @app.handler(ordered_by=lambda page: page, debounce=0, limit=app.limit("search", rate=(1, 10)).by(lambda _: 1))
    def reindex(page: str) -> None:
        site.done.append(page)

    submit_each(reindex, "first", "home", "other")
    site.recover()
    site.clock.advance(10)
    again = reindex.submit("home", id="again")
    site.recover()
    assert (site.done, again.info().status) == (["first", "home"], "completed")
