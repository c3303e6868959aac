"""Finding jobs with `Admin.jobs` and `App.jobs`."""

from typing import Any
from unittest.mock import Mock
from uuid import UUID

import pytest

from journal import App, Retry
from journal._store import IDENTITIES
from journal.admin import Admin
from journal.errors import JobNotFoundError
from tests.support.incident import Collector, handler_of
from tests.support.mailer import BY


def all_pages(admin: Admin, limit: int, **filters: Any) -> list[str]:
    page = admin.jobs(limit=limit, **filters)
    found = list(page.jobs)
    while page.next:
        page = admin.jobs(limit=limit, after=page.next, **filters)
        found += page.jobs
    return [f"{job.handler[0]}/{job.id}" for job in found]


@pytest.mark.parametrize("limit", [1, 3, 50])
def test_search_by_label_lists_the_latest_submission_first(collector: Collector, limit: int) -> None:
    for batch, seconds in (("a", 1), ("bcdef", 86_400), ("g", 0.001), ("h", 1), ("ij", 1), ("k", -1_000)):
        collector.submit(*batch)
        collector.submit(batch.upper(), customer="ben")
        collector.clock.advance(seconds)

    found = all_pages(collector.admin, limit, labels={"customer": "ann"})

    assert "".join(name[-1] for name in found) == "kjihgfedcba"


def test_search_by_several_labels_needs_all_of_them(app: App) -> None:
    work = handler_of(app, name="work", labels=lambda order: {"even": str(order % 2), "small": str(order < 2)})(
        lambda _: 0
    )
    work.submit_all((str(number), number) for number in range(4))
    admin = Admin(app.journal)

    assert all_pages(admin, 1, labels={"even": "1", "small": "True"}) == ["w/1"]
    assert admin.label_names() == ["even", "small"]


@pytest.mark.parametrize("limit", [1, 50])
def test_search_by_prefix_covers_all_handlers(app: App, limit: int) -> None:
    handlers = [handler_of(app, name=name)(lambda _: None) for name in "abc"]
    long = "in-" + "x" * 600
    for handler in handlers[:2]:
        handler.submit_all((name, 0) for name in ("in-2", "in-1", "other", f"{long}1"))
    app.recover()
    handlers[2].submit("", id="in-3")
    admin = Admin(app.journal)

    assert all_pages(admin, limit, prefix="in-") == [
        *("a/in-1", "a/in-2", f"a/{long}1", "b/in-1", "b/in-2", f"b/{long}1", "c/in-3")
    ]
    assert all_pages(admin, limit, prefix=long, handler="b") == [f"b/{long}1"]
    assert all_pages(admin, limit, prefix=f"{long}2") == []
    assert all_pages(admin, limit, id="in-1") == ["b/in-1", "a/in-1"]


@pytest.mark.parametrize("limit", [1, 50])
def test_search_by_error_finds_only_unfinished_jobs(app: App, limit: int) -> None:
    def fail(text: str) -> None:
        raise ValueError(text)

    handlers = [app.handler(name=name, retry=Retry(1))(fail) for name in ("aa", "b", "c")]
    for job_id, text in [("1", "No Route"), ("2", "declined"), ("3", "no route to host")]:
        for handler in handlers:
            handler.submit(text, id=job_id)
    app.recover()
    admin = Admin(app.journal)
    admin.cancel("b", "3", **BY)

    assert all_pages(admin, limit, error="NO ROUTE") == ["c/3", "a/3", "c/1", "b/1", "a/1"]


def test_search_by_parent_lists_children_in_order(app: App) -> None:
    child = handler_of(app, name="child", retry=Retry(1))(lambda order: 1 // order)
    parent = handler_of(app, name="parent")(lambda names: len(child.submit_all((name, name == "y") for name in names)))
    parent.submit_all([("one", "zyx"), ("two", "w")])
    app.recover()
    admin = Admin(app.journal)

    assert all_pages(admin, 2, parent=("parent", "one")) == ["c/z", "c/y", "c/x"]
    assert all_pages(admin, 2, parent=("parent", "one"), error="ZeroDivision") == ["c/x", "c/z"]


def test_page_ends_after_a_bounded_search(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal.app._engine.queries.search.EXAMINED_JOBS_MAX", 2)
    collector.submit(*"abcde")
    collector.admin.cancel("collect", "a", **BY)
    filters: Any = {"labels": {"customer": "ann"}, "status": "cancelled"}

    page = collector.admin.jobs(limit=1, **filters)

    assert (page.jobs, page.next is not None) == ([], True)
    assert all_pages(collector.admin, 1, **filters) == ["c/a"]


@pytest.mark.parametrize(
    "filters, error",
    [
        ({"handler": "colect"}, ValueError),
        ({"labels": {"customer": 7}}, TypeError),
        ({"labels": "customer=ann"}, TypeError),
        ({"error": ""}, ValueError),
        ({"group": "all"}, ValueError),
        ({"parent": "nightly"}, TypeError),
        ({"parent": ("nightly", "never")}, JobNotFoundError),
        ({"after": "abc:collect"}, ValueError),
    ],
)
def test_malformed_filter_is_rejected(filters: Any, error: type[Exception]) -> None:
    collector = Collector(":memory:")
    with collector.app.journal, pytest.raises(error):
        collector.admin.jobs(**filters)


@pytest.mark.parametrize(
    "filters, error",
    [
        ({"handler": "colect"}, ValueError),
        ({"handler": 7}, TypeError),
        ({"parent": "nightly"}, TypeError),
        ({"parent": ("collect", "never")}, JobNotFoundError),
    ],
)
def test_app_rejects_the_same_filters(collector: Collector, filters: Any, error: type[Exception]) -> None:
    with pytest.raises(error):
        collector.app.jobs(**filters)


def test_handler_that_was_just_declared_has_no_jobs(collector: Collector) -> None:
    collector.submit("a")

    @collector.app.handler
    def remind(invoice: str) -> None:
        pass

    assert list(collector.app.jobs(handler=remind)) == []


def test_parent_is_the_job_that_now_has_the_id(app: App) -> None:
    @app.handler(retry=Retry(1))
    def child(name: str) -> None:
        raise ValueError("declined")

    @app.handler
    def parent(name: str) -> None:
        child.submit(name, id=name)

    for name in ("old", "new"):
        app.journal.reset("parent")
        parent.submit(name, id=UUID(int=1))
        app.recover()
    filters: Any = {"parent": ("parent", UUID(int=1))}

    assert [job.id for job in app.jobs(**filters)] == ["new"]
    assert all_pages(Admin(app.journal), 1, error="declined", **filters) == ["c/new"]


@pytest.mark.parametrize("limit", [1, 3, 50])
def test_both_searches_list_a_backlog_in_opposite_orders(app: App, limit: int) -> None:
    @app.handler
    def work(number: int) -> None:
        pass

    for number in range(12):
        job = work.submit(number, id=str(number))
        if number in (0, 4, 5, 6, 7, 11):
            job.cancel()

    for status, count in ((None, 12), ("pending", 6), ("cancelled", 6)):
        oldest_first = [f"w/{job.id}" for job in app.jobs(status=status)]
        assert len(oldest_first) == count
        assert all_pages(Admin(app.journal), limit, status=status) == oldest_first[::-1]


def test_old_jobs_are_found_in_few_reads(collector: Collector, monkeypatch: pytest.MonkeyPatch) -> None:
    collector.park(*"abcd")
    store = collector.app.journal._store
    monkeypatch.setattr(store, "scan_back", scan := Mock(wraps=store.scan_back))

    assert [job.id for job in collector.admin.jobs(handler="collect", status="parked", limit=2).jobs] == ["d", "c"]
    assert scan.call_count == 1


@pytest.mark.parametrize("remains", ["tombstones", "operations"])
@pytest.mark.parametrize("first_id", ["in-a", "in-z"])
def test_search_by_prefix_reads_few_expired_ids(monkeypatch: pytest.MonkeyPatch, remains: str, first_id: str) -> None:
    monkeypatch.setattr("journal.app._engine.queries.search.EXAMINED_JOBS_MAX", 4)
    monkeypatch.setattr("journal.app._engine.queries.search._EXPIRED_IDS_MAX", 4)
    collector = Collector(":memory:", retention=60)
    with collector.app.journal as j:
        if remains == "operations":
            j.save_cursor("reader", 0)
        collector.submit(*(f"in-m{number}" for number in range(30)))
        for _ in range(2):
            collector.app.recover()
            collector.clock.advance(60)
        recent = [f"{first_id}1", f"{first_id}2", "in-z3"]
        collector.submit(*recent, "other")
        monkeypatch.setattr(j._store, "scan", scan := Mock(wraps=j._store.scan))

        first_page = collector.admin.jobs(prefix="in-", handler="collect", limit=1)
        second_page = collector.admin.jobs(prefix="in-", handler="collect", limit=1, after=first_page.next)

        assert (len(first_page.jobs), len(second_page.jobs)) == (1, 1)
        assert sum(call.args[0].startswith(IDENTITIES) for call in scan.call_args_list) < 8
        assert sorted(all_pages(collector.admin, 1, prefix="in-")) == [f"c/{name}" for name in recent]
