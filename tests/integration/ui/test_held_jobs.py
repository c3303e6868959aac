"""Deciding the jobs that are held after a restore, in Chromium."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.integration.ui.support import HOSTILE, JARGON, mounted
from tests.support.held_jobs import HeldJobs
from tests.support.order_desk import Order, OrderDesk, Setup

pytestmark = pytest.mark.needs("chromium")

PARKED = {"fulfil": "parked", "checkout": "parked", "notify": "parked"}
ANSWERS = ["Decline the call", "Accept it as a logged call", "Run it as a new call"]


@pytest.fixture
def held(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[HeldJobs]:
    with ExitStack() as stack:
        yield HeldJobs(tmp_path, stack, tmp_path / "copy", order=getattr(request, "param", "7"), lost_mails=7)


@pytest.fixture
def url(held: HeldJobs) -> Iterator[str]:
    with mounted(held.app, allow_writes=True) as client:
        yield str(client.base_url)


@pytest.mark.parametrize("page", [{"viewport": {"width": 1440, "height": 900}}], indirect=True)
@pytest.mark.parametrize("held", ["7", HOSTILE], ids=["plain", "hostile"], indirect=True)
def test_each_job_is_decided_from_one_screen(page: Page, held: HeldJobs, url: str) -> None:
    for handler, argument, logged, answer in (
        ("fulfil", "order", "ship · succeeded, in this job", "Decline the call"),
        ("checkout", "reference", "Accepting takes this key", "Accept it as a logged call"),
        ("notify", "zoe", "mail · succeeded, in job notify/customer-", "Run it as a new call"),
    ):
        page.goto(url)
        expect(page.locator("#to-retry")).to_have_count(0)
        page.locator(".row", has_text=handler).get_by_role("link", name="Decide the oldest").click()

        expect(page.locator("#actions .choice strong")).to_have_text(ANSWERS)
        expect(page.locator("#records pre", has_text=argument).first).to_be_in_viewport()
        expect(page.locator("#records li", has_text=logged).first).to_be_in_viewport()
        expect(page.locator("#actions fieldset")).to_be_in_viewport(ratio=1)
        expect(page.get_by_label(ANSWERS[1])).to_be_enabled(enabled=handler == "checkout")
        assert page.locator("[data-evil]").count() == 0
        text = page.locator("main").inner_text()
        assert ("\u202e" in text, "replay" in text, JARGON.findall(text)) == (False, False, [])

        page.get_by_label(answer).check()
        page.get_by_label("Reason").fill("asked the provider")
        page.get_by_role("button", name="Apply").click()
        expect(page.get_by_role("status")).to_be_visible()

    assert held.statuses() == {"fulfil": "cancelled", "checkout": "completed", "notify": "completed"}
    assert held.sent == ["mail to zoe"]


def test_page_lists_all_calls_that_hold_the_job_now(page: Page, held: HeldJobs, url: str) -> None:
    page.goto(f"{url}job?handler=notify&id=zoe")
    page.get_by_text("2 more").click()
    calls = page.locator("#records li:visible", has_text="Idempotency key")
    expect(calls).to_have_count(7)

    held.submit_mail("customer-0")

    expect(calls).to_have_count(6)


def test_page_links_to_the_other_jobs_that_running_the_call_would_release(page: Page, tmp_path: Path) -> None:
    desk = OrderDesk.after_losing(Setup(tmp_path, "children"), [Order("lost", "ship", "ann")], tmp_path / "copy")
    with closing(desk), mounted(desk.app, allow_writes=True) as client:
        shipments = [Order(f"new-{number}", "ship", f"{number} {HOSTILE}") for number in range(7)]
        desk.place(*shipments, Order("guilty", "refund", "ann"))
        page.goto(f"{client.base_url}job?handler=fulfil&id=new-0")

        expect(page.locator(".choice", has_text=ANSWERS[2])).to_contain_text("6 other held jobs at ship")
        released = page.locator("#released-jobs li")
        expect(released).to_contain_text(["ship"] * 5 + ["1 more"])
        assert page.locator("[data-evil]").count() == 0

        released.first.get_by_role("link").click()
        expect(page.locator("h1")).to_contain_text("new-1")


def test_page_offers_a_retry_once_another_caller_has_made_the_held_call(page: Page, held: HeldJobs, url: str) -> None:
    held.refund_directly("7")
    page.goto(f"{url}job?handler=fulfil&id=7")
    expect(page.get_by_text("hold has ended or changed")).to_be_visible()

    page.get_by_label("Retry").check()
    page.get_by_label("Reason").fill("refunded by hand")
    page.get_by_role("button", name="Apply").click()

    expect(page.get_by_role("status")).to_be_visible()
    assert held.statuses()["fulfil"] == "completed"


@pytest.mark.parametrize("path, button", [("jobs?status=parked", "Retry selected"), ("bulk?action=retry", "Retry 3")])
def test_accepting_many_jobs_reports_those_that_stay_parked(
    page: Page, held: HeldJobs, url: str, path: str, button: str
) -> None:
    page.goto(url + path)
    expect(page.get_by_text("Each needs its own answer")).to_be_visible()
    assert page.get_by_label("Accept the changes of diverged jobs").count() == 0
    if path.startswith("jobs"):
        page.get_by_label("Select all").check()

    # The page has this field only if some other job has diverged.
    page.locator("form[method=post]").evaluate(
        "form => form.insertAdjacentHTML('beforeend', '<input type=hidden name=accept-changes value=on>')"
    )
    page.get_by_label("Reason").fill("deployed")
    page.get_by_role("button", name=button).click()

    expect(page.get_by_role("status")).to_contain_text("Retried 1 job. Left 2 jobs parked")
    assert (held.statuses(), held.sent) == (PARKED | {"checkout": "completed"}, [])
