"""Jobs that outlive a release of the code."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pydantic
import pytest

from journal import App, EffectUnresolvedError, Limit, NotPerformed
from tests.support.service import BY, COMPLETED, Site, add_handler, status
from tests.support.stubs import Boom, Stub
from tests.support.threads import TIMEOUT_SECONDS, wait_until


@dataclass
class Order:
    id: str


@dataclass
class OrderWithNote:
    id: str
    note: str = ""


class OrderModel(pydantic.BaseModel):
    id: str
    note: str = ""


@pytest.mark.parametrize("once_per", [None, lambda order: order.id], ids=["in the job", "once_per"])
@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("new_type", [OrderWithNote, OrderModel])
def test_retry_accepts_a_new_field_with_a_default(site: Site, new_type: type, idempotent: Any, once_per: Any) -> None:
    send = Stub(TimeoutError() if idempotent else NotPerformed(), None)
    for order_type in (Order, new_type):
        app = site.deploy()

        @app.effect(idempotent=idempotent, once_per=once_per)
        def charge(order: order_type) -> None:  # type: ignore[valid-type]  # differs by release
            send(order)

        @app.handler
        def fulfil(order: order_type) -> None:  # type: ignore[valid-type]  # differs by release
            charge(order)

        job = fulfil.submit(Order("1"), id="a") if order_type is Order else fulfil.job("a")
        site.recover(after=60)

    assert status(job) == COMPLETED
    assert [type(order) for (order,) in send.calls] == [Order, new_type]


@pytest.mark.parametrize("passed", [{}, {"currency": "USD"}])
def test_lookup_gets_the_default_of_a_new_parameter(site: Site, passed: Any) -> None:
    charge: Any = site.app.effect(name="charge")(lambda cents: 1 / 0)
    charge.reconcile(lambda: 1 / 0)
    add_handler(site.app, "fulfil", lambda cents: charge(cents)).submit(5, id="a")
    site.recover()

    app = site.deploy()
    charge = app.effect(name="charge")(lambda cents, currency="EUR": 1 / 0)
    charge.reconcile(lambda currency: currency)
    job = add_handler(app, "fulfil", lambda cents: charge(cents, **passed)).job("a")
    site.run()
    assert job.result() == "EUR"


@pytest.mark.parametrize("kind", ["effect", "step", "event", "child"])
def test_result_that_no_longer_decodes_parks_the_job_until_a_rollback(site: Site, kind: str) -> None:
    ends = []
    for result_type in (str, Order, str):
        app = site.deploy()

        def produce(_: int) -> result_type:  # type: ignore[valid-type]  # differs by release
            return "ch_1"

        child = add_handler(app, "child", produce)
        calls: dict[str, Callable[[int], Any]] = {
            "effect": app.effect(name="charge")(produce),
            "step": app.step(name="quote")(produce),
            "event": lambda _: app.wait_for("paid", returns=result_type),
            "child": lambda _: child.submit(1, id="c").result(),
        }

        @app.handler
        def fulfil(order: int) -> None:
            try:
                calls[kind](order)
            except Exception:
                site.done.append("seen")
            app.sleep("later", 60)

        job = fulfil.submit(1, id="a")
        job.deliver("paid", "ch_1")
        site.recover(after=100)
        ends.append(status(job))
    assert (ends, site.done) == ([("waiting", "sleep"), ("parked", "code-changed"), COMPLETED], [])


def test_removing_once_per_parks_the_job(site: Site) -> None:
    for once_per in (lambda order: order, None):
        app = site.deploy()
        mail = site.effect("mail", once_per=once_per)
        job = add_handler(app, "fulfil", lambda order: [mail(order), app.sleep("later", 60)]).submit(1, id="a")
        site.recover(after=100)
    assert (status(job), site.done) == (("parked", "code-changed"), ["mail"])


def release(site: Site, app: App, *names: str) -> Any:
    effects = [site.effect(name) for name in names]

    @app.handler
    def fulfil(order: int) -> None:
        for effect in effects:
            effect()
        app.sleep("nap", 60)

    return fulfil


@pytest.mark.parametrize("new_worker_stops", [False, True])
def test_old_worker_leaves_a_job_to_a_worker_that_declares_its_effects(cluster: Site, new_worker_stops: bool) -> None:
    new = cluster.deploy()
    release(cluster, new, "fraud", "charge").submit(1, id="a")
    cluster.recover()
    is_busy = [True]
    add_handler(new, "hold", lambda _: wait_until(lambda: not is_busy)).submit(1, id="busy")
    old = cluster.start()
    job = release(cluster, old, "charge").job("a")

    with new.worker(shutdown_timeout=0):
        wait_until(lambda: list(new.jobs(status="running")))
        cluster.recover(after=60)
        assert status(job) == ("pending", None)
        if not new_worker_stops:
            is_busy.clear()
            job.result(TIMEOUT_SECONDS)
    is_busy.clear()
    cluster.recover()
    assert status(job) == (("parked", "code-changed") if new_worker_stops else COMPLETED)
    assert len(cluster.logger.named("job_parked")) == new_worker_stops


def test_old_worker_lets_a_newer_one_try_before_it_parks_a_job(cluster: Site) -> None:
    @cluster.app.handler(name="fulfil")
    def old_fulfil(order: int) -> None: ...

    old = cluster.app
    assert list(old.jobs()) == []
    new = cluster.start()

    @new.handler
    def fulfil(order: int | str) -> str:
        return "new"

    is_busy = [True]
    add_handler(new, "hold", lambda _: wait_until(lambda: not is_busy)).submit(1, id="busy")
    with new.worker():
        wait_until(lambda: list(new.jobs(status="running")))
        job = fulfil.submit("text", id="a")
        assert old.recover().parked == 0
        is_busy.clear()
        assert job.result(TIMEOUT_SECONDS) == "new"


@pytest.mark.parametrize("names", ["labels", "ordered_by", "priority", "limit", "labels ordered_by priority limit"])
def test_newer_worker_wakes_the_jobs_that_an_old_one_could_not_decode(cluster: Site, names: str) -> None:
    def release(operation_type: Any) -> Any:
        app = cluster.start()
        options: dict[str, Any] = {
            "labels": lambda order: {"order": str(order)},
            "ordered_by": lambda _: "all",
            "priority": lambda _: 1,
            "limit": app.limit("one", concurrency=1).by(lambda _: "all"),
        }

        def fulfil(order: operation_type) -> None: ...  # differs by release

        return app, app.handler(**{name: options[name] for name in names.split()})(fulfil)

    (old, _), (new, fulfil) = release(int), release(int | str)
    jobs = fulfil.submit_all([("a", "text"), ("b", 2), ("c", "text")])
    old.recover()
    assert status(jobs[0]) == ("parked", "invalid-operation")
    with old.worker(), new.worker():
        wait_until(lambda: all(status(job) == COMPLETED for job in jobs))


def findings(app: App) -> list[tuple[str | None, str | None]]:
    return [(finding.id or finding.handler, finding.kind) for finding in app.check()]


@pytest.mark.parametrize(
    "names,expected",
    [
        (["charge", "mail"], []),
        (["charge", "mail", "survey"], []),
        (["fraud", "charge", "mail"], [("a", "diverged")]),
        (["pay", "mail"], [("a", "code-changed")]),
    ],
)
def test_check_reports_the_jobs_that_new_code_would_park(site: Site, names: list[str], expected: Any) -> None:
    fulfil = release(site, site.app, "charge", "mail")
    fulfil.submit(1, id="a")
    site.recover()
    fulfil.submit(1, id="new")
    head = site.app.journal.head()

    app = site.deploy()
    release(site, app, *names)
    assert findings(app) == expected
    assert (site.deploy().journal.head(), site.done) == (head, ["charge", "mail"])


def test_check_reports_a_removed_effect(site: Site) -> None:
    release(site, site.app, "charge", "mail").submit(1, id="a")
    site.recover()

    app = site.deploy()
    site.effect("mail")
    release(site, app, "charge")
    assert findings(app) == [("a", "diverged")]


def test_check_reports_exceptions_operations_and_handlers(site: Site, app: App) -> None:
    add_handler(app, "renamed", lambda _: None).submit(1, id="r")
    add_handler(app, "fulfil", lambda _: None).submit_all([("bug", 0), ("text", "one"), ("fine", 1)])

    app.journal.append("new_name", "an event", op_id="1")

    app = site.deploy()
    add_handler(app, "new_name", lambda _: None)

    @app.handler
    async def fulfil(order: int) -> float:
        return 1 / order

    async def check() -> list[Any]:
        return [(finding.id or finding.handler, finding.kind) async for finding in app.check_async(progress=progress)]

    progress = Stub(None)
    assert asyncio.run(check()) == [
        ("renamed", "missing"),
        ("new_name", "invalid"),
        ("bug", "raised"),
        ("text", "invalid-operation"),
    ]
    assert progress.calls == [(3, 3)]


@pytest.mark.parametrize("action", ["step", "effect", "sleep", "patched", "submit", "deliver", "result", "retry"])
def test_check_runs_and_writes_nothing(site: Site, app: App, action: str) -> None:
    other = add_handler(app, "other", lambda _: app.wait_for("never"))
    send = Stub(NotPerformed())
    quote = app.step(name="quote")(lambda: site.done.append("quote"))
    actions = {
        "step": quote,
        "effect": site.effect("charge"),
        "sleep": lambda: app.sleep("nap", 0),
        "patched": lambda: app.patched("new"),
        "submit": lambda: other.submit(1, id="child"),
        "deliver": lambda: other.job("o").deliver("never"),
        "result": other.job("o").result,
        "retry": app.effect(name="send")(lambda: send()),
    }
    other.submit(1, id="o")
    add_handler(app, "fulfil", lambda _: actions[action]()).submit(1, id="a")
    if action == "retry":
        site.recover()
    head = app.journal.head()

    assert findings(app) == []
    assert (app.journal.head(), site.done, send.count) == (head, [], action == "retry")


def test_check_ignores_a_job_that_is_parked_for_another_reason(site: Site, app: App) -> None:
    charge = app.effect(name="charge", permanent=Boom)(lambda: Stub(Boom())())
    add_handler(app, "fulfil", lambda _: charge()).submit(1, id="a")
    site.recover()
    assert findings(app) == []


def test_check_reports_a_new_wait_before_a_recorded_effect(site: Site) -> None:
    release(site, site.app, "charge").submit(1, id="a")
    site.recover()

    app = site.deploy()
    site.effect("charge")
    add_handler(app, "fulfil", lambda _: app.sleep("nap", 60))
    assert findings(app) == [("a", "diverged")]


def test_check_reports_a_wait_that_has_moved_before_an_effect(site: Site, app: App) -> None:
    charge, waits_first = site.effect("charge"), Stub(False, True)

    @app.handler
    def fulfil(order: int) -> None:
        if not waits_first():
            charge()
        app.wait_for("approval")

    fulfil.submit(1, id="a")
    site.recover()

    assert findings(app) == [("a", "diverged")]


def limited_release(site: Site, app: App, limit: str | None, *, on_handler: bool = False) -> Any:
    """Declare a handler with one effect. If there is a `limit`, it allows one start per day."""
    daily = app.limit(limit, rate=(1, 86_400)).by(lambda order: 0) if limit else None
    charge = site.effect("charge", limit=None if on_handler else daily)
    return add_handler(app, "fulfil", lambda order: charge(order), limit=daily if on_handler else None)


@pytest.mark.parametrize("on_handler", [False, True])
@pytest.mark.parametrize("limit,count", [("old", 1), ("renamed", 2), (None, 3)])
def test_jobs_stop_waiting_for_a_removed_limit(site: Site, limit: str | None, count: int, on_handler: bool) -> None:
    limited_release(site, site.app, "old", on_handler=on_handler).submit_all((name, 1) for name in "abc")
    site.recover()
    limited_release(site, site.deploy(), limit, on_handler=on_handler)
    site.recover()
    assert len(site.done) == count


def test_removed_limit_holds_until_its_last_worker_stops(cluster: Site) -> None:
    old = cluster.app
    jobs = limited_release(cluster, old, "old").submit_all((name, 1) for name in "ab")
    cluster.recover()
    new = cluster.start()
    limited_release(cluster, new, None)
    with contextlib.ExitStack() as old_worker:
        old_worker.enter_context(old.worker())
        wait_until(lambda: cluster.admin.status().workers)
        new.recover()
        assert status(jobs[1]) == ("waiting", "limit")
        with new.worker():
            wait_until(lambda: len(cluster.admin.status().workers) == 2)
            old_worker.close()
            wait_until(lambda: len(cluster.done) == 2)


def test_jobs_stop_waiting_for_a_paused_effect_that_was_removed(site: Site, app: App) -> None:
    old = site.effect("old")
    add_handler(app, "fulfil", lambda _: old()).submit(1, id="a")
    site.admin.pause("effect", "old", **BY)
    site.recover()

    app = site.deploy()
    new = site.effect("new")
    add_handler(app, "fulfil", lambda _: new())
    site.recover()
    assert site.done == ["new"]


@pytest.mark.parametrize("name,expected", [("old", []), ("new", [("a", "stranded")]), (None, [("a", "stranded")])])
def test_check_reports_a_job_whose_wait_is_gone(site: Site, name: str | None, expected: Any) -> None:
    add_handler(site.app, "fulfil", lambda _: site.app.wait_for("old")).submit(1, id="a")
    site.recover()
    app = site.deploy()
    add_handler(app, "fulfil", lambda _: name and app.wait_for(name))
    assert findings(app) == expected


def waiting_release(app: App, method: str, *names: str) -> Any:
    """Declare a handler that waits for events, and for the job "c" if that is among `names`."""
    child = add_handler(app, "child", lambda _: app.wait_for("never"))
    child.submit(1, id="c")
    sources = [child.job(name) if name == "c" else name for name in names]

    @app.handler
    def fulfil(order: int) -> None:
        if method == "one":
            app.wait_for(names[0]) if names != ("c",) else child.job("c").result()
        else:
            getattr(app, f"wait_{method}")("answers", sources)

    return fulfil.submit(1, id="a")


@pytest.mark.parametrize(
    "old,new,is_stranded",
    [
        ("any a c", "any c a", False),
        ("any a", "any b", True),
        ("any a", "any a c", True),
        ("any c", "all c", True),
        ("all a c", "all a b c", False),
        ("all a c", "all a", True),
        ("one c", "one c", False),
        ("one c", "one a", True),
        ("one a", "one c", True),
    ],
)
def test_check_reports_a_job_whose_wait_has_other_sources(site: Site, old: str, new: str, is_stranded: bool) -> None:
    waiting_release(site.app, *old.split())
    site.recover()
    waiting_release(site.deploy(), *new.split())
    assert findings(site.app) == [("a", "stranded")] * is_stranded


@pytest.mark.parametrize("old,new", [("one a", "one b"), ("any c", "any b c"), ("all a c", "all b")])
def test_delivery_wakes_a_job_that_older_code_left_waiting_for_something_else(site: Site, old: str, new: str) -> None:
    waiting_release(site.app, *old.split())
    site.recover()
    job = waiting_release(site.deploy(), *new.split())
    job.deliver("b")
    site.recover()
    assert status(job) == COMPLETED


@pytest.mark.parametrize("on_handler", [False, True])
def test_jobs_stop_waiting_for_a_limit_that_is_declared_but_no_longer_used(site: Site, on_handler: bool) -> None:
    limited_release(site, site.app, "old", on_handler=on_handler).submit_all((name, 1) for name in "abc")
    site.recover()
    limited_release(site, site.deploy(), None)
    site.app.limit("old", rate=(1, 86_400))
    site.recover()
    assert len(site.done) == 3


@pytest.mark.parametrize("on_handler", [False, True])
@pytest.mark.parametrize("change", ["by", "moved"])
def test_line_of_a_limit_moves_on_after_its_use_has_changed(site: Site, on_handler: bool, change: str) -> None:
    for is_new in (False, True):
        app = site.deploy()
        hourly = app.limit("hourly", rate=(1, 3600))
        limit: Limit | None = hourly.by((lambda order: order) if is_new else (lambda order: 0))
        if is_new and change == "moved":
            (app.handler if on_handler else app.step)(name="other", limit=limit)(lambda order: None)
            limit = None
        charge = site.effect("charge", limit=None if on_handler else limit)
        fulfil = add_handler(app, "fulfil", lambda order: charge(order), limit=limit if on_handler else None)
        fulfil.submit_all((str(order), order) for order in range(1, 5))
        site.recover()
    site.run(until=3660)
    assert len(site.done) == 4


def test_worker_leaves_the_lookup_of_an_effect_that_it_does_not_declare(site: Site, app: App) -> None:

    @app.effect(once_per=lambda order: order, grace=0)
    def charge(order: int) -> None:
        raise Boom

    with pytest.raises(EffectUnresolvedError):
        charge(1)
    head = app.journal.head()
    site.deploy().recover()

    assert site.app.journal.head() == head


ORDERS = {"none": None, "account": lambda transfer: transfer[0], "currency": lambda transfer: transfer[1]}


@pytest.mark.parametrize("old,new", [("none", "account"), ("account", "none"), ("account", "currency")])
def test_check_reports_the_jobs_whose_order_a_deployment_would_break(site: Site, old: str, new: str) -> None:
    def release(order: str) -> Any:
        app = site.deploy()

        @app.handler(ordered_by=ORDERS[order])
        def book(transfer: tuple[str, str]) -> None:
            app.wait_for("approval")

        return book

    book = release(old)
    book.submit(("ann", "EUR"), id="started")
    site.recover()
    book.submit(("bob", "EUR"), id="unseen")
    assert findings(site.app) == []
    release(new)
    assert findings(site.app) == [("started", "reordered")]
