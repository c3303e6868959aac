"""An operator follows orders in Chromium, on each store, with the pages mounted behind an application's own login."""

import contextlib
import re
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any, NamedTuple

import pytest
from playwright.sync_api import Page, expect
from starlette.applications import Starlette
from starlette.authentication import AuthCredentials, AuthenticationBackend, SimpleUser
from starlette.middleware import Middleware
from starlette.middleware.authentication import AuthenticationMiddleware
from starlette.requests import HTTPConnection, Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Mount, Route

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry, RetryAfter
from journal.ui import create_app
from tests.integration.ui.support import LOST, LOST_KEY, PAGES, order
from tests.support.browser import serve
from tests.support.incident import Invoices
from tests.support.operators import BY
from tests.support.threads import wait_until

pytestmark = pytest.mark.needs("chromium")


class SessionCookie(AuthenticationBackend):
    async def authenticate(self, conn: HTTPConnection) -> tuple[AuthCredentials, SimpleUser] | None:
        return (AuthCredentials(), SimpleUser("maya")) if conn.cookies.get("session") == "signed-in" else None


def log_in(request: Request) -> Response:
    if request.method == "GET":
        return HTMLResponse("<form method=post><button>Log in to the shop</button></form>")
    response = RedirectResponse("/admin/journal/", 303)
    response.set_cookie("session", "signed-in")
    return response


def authorize(request: Request) -> str | Response:
    return str(request.user.display_name) if request.user.is_authenticated else RedirectResponse("/login", 303)


class Desk(NamedTuple):
    j: Journal
    page: Page
    url: str

    def open(self, path: str) -> int:
        response = self.page.goto(self.url + path)
        assert response
        return response.status

    def read_pages(self, selector: str, navigation: str = "Pages") -> list[list[str]]:
        """Follow the links to the next page, and return the texts of some elements on each."""
        link = self.page.get_by_role("navigation", name=navigation, exact=True).get_by_role("link", name="Next page")
        pages = [self.page.locator(selector).all_inner_texts()]
        while link.count():
            with self.page.expect_navigation():
                link.click()
            pages.append(self.page.locator(selector).all_inner_texts())
        return pages


@contextlib.contextmanager
def signed_in(page: Page, j: Journal) -> Iterator[Desk]:
    routes = [
        Route("/login", log_in, methods=["GET", "POST"]),
        Mount("/admin/journal", create_app(j, authorize=authorize, allow_writes=True)),
    ]
    with serve(Starlette(routes=routes, middleware=[Middleware(AuthenticationMiddleware, SessionCookie())])) as url:
        page.goto(f"{url}/admin/journal/")
        page.get_by_role("button", name="Log in to the shop").click()
        expect(page.get_by_role("contentinfo")).to_contain_text("Signed in as maya")
        yield Desk(j, page, f"{url}/admin/journal/")


@pytest.fixture
def desk(page: Page, new_journal_location: Callable[[], str]) -> Iterator[Desk]:
    with journal.open(new_journal_location(), create=True) as j, signed_in(page, j) as opened:
        yield opened


def test_each_page_is_shown_until_the_operator_logs_out(desk: Desk) -> None:
    order(desk.j, "sent", "lost", "poison")
    for path, text in PAGES.items():
        assert (desk.open(path), text in desk.page.content()) == (200, True), path

    desk.page.context.clear_cookies()

    for path in PAGES:
        response = desk.page.request.get(desk.url + path, max_redirects=0)
        assert (response.status, response.headers["location"]) == (303, "/login"), path


def test_stream_shows_the_effects_of_an_event_after_a_backlog_whatever_their_keys(desk: Desk) -> None:
    def intents(event: Committed) -> list[Intent]:
        keys = [("charge", event.stream), event.effect_key("reserve"), ("mail", event.op_id), f"#{event.position}"]
        return [Intent(key, str) for key in keys]

    for number in range(70):
        desk.j.append(f"order-{number}", "placed", op_id=f"request-{number}")
    desk.j.recover("shop", intents=intents, start="beginning")

    desk.open("stream?name=order-39")

    expect(desk.page.locator("#events .row strong")).to_have_text(["charge", "reserve", "mail", re.compile("#40")])


def test_stream_shows_the_state_of_each_event_that_is_not_finished(desk: Desk) -> None:
    j, notes = desk.j, desk.page.locator("#events p.padded:has(.badge)")
    j.append("order", 1, op_id="finished")
    j.recover("shop", intents=lambda _: [], start="beginning")
    desk.open("stream?name=order")
    expect(notes).to_have_count(0)

    j.admin.move_cursor("shop", j.append("order", 1, op_id="passed").position, **BY)
    parked, dismissed, queued = (j.append("order", 1, op_id=name).position for name in "abc")
    for position in (parked, dismissed, queued):
        j.admin.park_event("shop", position, force=True, actor="ben", reason="out of stock")
    j.admin.dismiss_event("shop", dismissed, actor="cy", reason="refunded by hand")
    j.admin.retry_consumer("shop", position=queued, **BY)
    j.append("order", 1, op_id="unhandled")

    desk.open("stream?name=order")

    expect(notes.locator(".badge")).to_have_text(["unhandled", "queued", "dismissed", "parked", "passed"])
    expect(notes.nth(2)).to_contain_text(re.compile("dismissed by cy .*: refunded by hand"))
    expect(notes.nth(3)).to_contain_text(re.compile("parked by ben .*: out of stock"))


@pytest.mark.parametrize("concurrency", [1, 2])
def test_stream_shows_that_an_event_is_not_ready(desk: Desk, concurrency: int) -> None:
    def intents(_: Committed) -> list[Intent]:
        raise RetryAfter(timedelta(hours=2))

    desk.j.append_all("order", [("placed", 1), ("cancelled", 2)])
    with desk.j.consumer("shop", intents=intents, start="beginning", concurrency=concurrency):
        wait_until(lambda: [each.not_ready for each in desk.j.admin.consumers()] == [1])

        desk.open("stream?name=order")

    expect(desk.page.locator("#events p.padded:has(.badge)")).to_contain_text(
        ["The earlier event at position 1 isn't ready", "will check it again. The next poll is due in 2 h"]
    )


def record_result(page: Page, text: str, kind: str | None = None) -> None:
    page.get_by_label("It happened").check()
    page.get_by_label("Receipt or result").fill(text)
    if kind:
        page.get_by_label("Store it as").select_option(kind)
    page.get_by_label("Reason").fill("in the dashboard")
    page.get_by_role("button", name="Record outcome").click()


def test_typed_result_is_stored_as_text_unless_another_type_is_chosen(desk: Desk) -> None:
    cases: list[tuple[str, str | None, Any]] = [
        ("ch_3Nx9", None, "ch_3Nx9"),
        ("1234e5", None, "1234e5"),
        ("42", None, "42"),
        ("42", "json", 42),
        ('"null"', "json", "null"),
        ("", "none", None),
    ]
    order(desk.j, "lost", "sent")
    for text, kind, stored in cases:  # Each one corrects the one before.
        desk.open(LOST)
        record_result(desk.page, text, kind)

        expect(desk.page.get_by_role("status")).to_contain_text("recorded as accepted")
        assert desk.j.result(LOST_KEY) == stored
    assert desk.j.store.history(LOST_KEY)[-1].reason == "in the dashboard (by maya)"


def test_result_that_does_not_fit_its_chosen_type_is_rejected(page: Page, orders: Journal) -> None:
    head = orders.head()
    with signed_in(page, orders) as desk:
        desk.open(LOST)
        for text, kind, error in [
            ('{"id": 7}', "text", "Store it as JSON"),
            ("", "text", "store it as None"),
            ("null", "text", 'store "null" as JSON'),
            ("1234e5", "json", "is the number 123400000.0. Store it as text"),
            ("ch_3Nx9", "none", "would be lost"),
        ]:
            record_result(page, text, kind)
            expect(page.locator("#actions .form-error")).to_contain_text(error)
    assert orders.head() == head


def test_effects_that_are_sent_again_are_reported_as_queued(page: Page, invoices: Invoices) -> None:
    invoices.fail("in-1", "in-2", failure=PermissionError)
    with signed_in(page, invoices.j) as desk:
        desk.open("effects?failed=1")
        page.get_by_label("Select all").check()
        page.get_by_label("Reason").fill("new API key")
        page.get_by_role("button", name="Send selected again").click()

        expect(page.get_by_role("status")).to_have_text("Queued 2 effects to be sent again.")
        expect(page.get_by_role("main")).to_contain_text("2 queued events")
        expect(page.get_by_role("main")).not_to_contain_text("parked", ignore_case=True)
    invoices.recover()
    assert invoices.charges == ["in-1", "in-2"]


def test_preview_of_a_move_outside_the_log_is_a_bad_request(desk: Desk) -> None:
    event = desk.j.append("order", 1, op_id="placed")
    desk.j.recover("shop", intents=lambda _: [], start="beginning")
    desk.j.store.compact("order", event.position)

    for target, reason in ((999, f"Use a cursor from 0 to {desk.j.head()}"), (0, "is compacted through position 1")):
        assert desk.open(f"cursor?name=shop&to={target}") == 400
        expect(desk.page.locator("#message")).to_contain_text(reason)


def test_search_results_continue_on_the_next_page(desk: Desk) -> None:
    numbers = [f"{number:02}" for number in range(55)]
    for number in numbers:
        desk.j.append(f"order-{number}", 1, op_id="placed")
        desk.j.run_effect(("charge", number), lambda: "paid")
    charges = [f"charge {number}" for number in numbers]
    streams = [f"in order-{number}" for number in numbers]

    for text, selector, rows in (
        ("charge", "td.call", charges),
        ("paid", "td.call", charges),
        ("placed", ".row small", streams),
    ):
        desk.open(f"search?q={text}")
        expect(desk.page.locator("#results .notice")).to_have_count(0)
        assert desk.read_pages(selector) == [rows[:50], rows[50:]]


def test_failed_events_continue_on_the_next_page(desk: Desk) -> None:
    def refuse() -> None:
        raise NotPerformed("no such mailbox")

    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("mail"), refuse, provider=event.stream)]

    streams = [f"order-{number}" for number in range(45)]
    for stream in streams:
        desk.j.append(stream, 1, op_id="placed")
    with desk.j.consumer("shop", intents=intents, start="beginning", concurrency=32, retry=Retry(initial=3_600)):
        wait_until(lambda: [each.blocked_groups for each in desk.j.admin.consumers()] == [45])

    desk.open("consumer?name=shop")

    pages = desk.read_pages(".waiting-events p a:nth-of-type(2)", "Pages of failed events")
    assert pages == [streams[:20], streams[20:40], streams[40:]]


def test_permanent_failures_and_duplicates_continue_on_the_next_page(
    page: Page, invoices: Invoices, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal.ui.pages._PAGE_ROWS", 2)
    for name in "abc":
        invoices.duplicate(name)
    invoices.fail("x", "y", "z", failure=PermissionError)
    with signed_in(page, invoices.j) as desk:
        desk.open("consumer?name=collect")
        failures = desk.read_pages("#permanent-failures a[title]", "Pages of permanent failures")
        desk.open("effects?duplicates=1")
        duplicates = desk.read_pages("#effects .row a")

    names = [["".join(text.split("'")[1] for text in texts) for texts in pages] for pages in (failures, duplicates)]
    assert names == [["zy", "x"], ["ab", "c"]]
