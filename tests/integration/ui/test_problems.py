"""The list of problems in Chromium."""

import re
from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Page, expect

import journal
from journal import Committed, Intent, NotPerformed, Retry
from journal.testing import ManualClock
from tests.integration.ui.support import apply, mounted, remedy
from tests.support.airline import BY, DOWN, HOUR, Airline, passengers
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import wait_until

pytestmark = pytest.mark.needs("chromium")

STUCK_AT_ONCE = Retry(initial=HOUR, stuck_after=1)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def airline(new_journal_location: Callable[[], str], clock: ManualClock) -> Iterator[Airline]:
    log = RecordingLogger()
    with journal.open(new_journal_location(), create=True, clock=clock, logger=log) as j:
        yield Airline(j, log)


@pytest.fixture
def site(airline: Airline) -> Iterator[str]:
    with mounted(airline.j, allow_writes=True) as client:
        yield str(client.base_url)


def block(airline: Airline, *names: str) -> None:
    """Leave a stopped consumer in which each of these passengers has failed with an error of their own."""
    airline.options["payments"] = {"provider": None}
    for name in names:
        airline.troubles[name] = raising(NotPerformed(f"no seat for {name}"))
    airline.book(*names, steps=["payments"])
    with airline.consumer(retry=STUCK_AT_ONCE, concurrency=8):
        wait_until(lambda: airline.status().blocked_groups == len(names))


def test_actions_for_the_first_of_three_streams_are_its_own_after_the_worker_has_stopped(
    page: Page, airline: Airline, site: str, clock: ManualClock
) -> None:
    block(airline, "ann", "bob", "cyd")
    clock.advance(HOUR)

    page.goto(f"{site}consumer?name=trips")
    page.locator(".waiting-events").get_by_role("link", name="Actions").first.click()

    expect(page.locator("[data-reason=failed]")).to_contain_text("no seat for ann")
    expect(page.locator("[data-reason=unattended]")).to_be_visible()
    for other in ("bob", "cyd"):
        expect(page.get_by_role("main")).not_to_contain_text(other)
    apply(page, "retry_consumer", "will try again")
    apply(page, "park_event", "was parked")
    assert [each.stream for each in airline.status().parked] == ["ann"]


def test_stream_that_fills_the_in_doubt_limit_is_said_to_block_the_others(
    page: Page, airline: Airline, site: str
) -> None:
    airline.options["payments"] = {"provider": None, "idempotent": False}
    airline.troubles["ann"] = airline.troubles["payments"] = DOWN
    airline.book("ann", steps=["payments"])
    with airline.consumer(retry=Retry(initial=0.001, maximum=0.001)):
        wait_until(lambda: airline.status().reason == "uncertain")
        page.goto(f"{site}stream?name=ann")
        expect(page.locator("#problems")).to_contain_text("503 Service Unavailable")
        expect(page.locator("#problems")).not_to_contain_text("other streams too")

        airline.book(*passengers(35), steps=["payments"])
        wait_until(lambda: airline.status().is_at_limit)
        page.reload()

        expect(page.locator(".problem", has_text="in ann")).to_contain_text("Blocks other streams too")


def test_declines_that_name_their_orders_are_resent_with_one_form(page: Page, airline: Airline, site: str) -> None:
    def intents(event: Committed) -> list[Intent]:
        decline = raising(PermissionError(f"Card declined for order {event.data}"))
        return [Intent(event.effect_key("charge"), decline, idempotent=False, permanent=(PermissionError,))]

    for name, number in {"ann": 123, "bob": 402, "cyd": 551, "dan": 77}.items():
        airline.j.append(name, number, op_id="placed")
    airline.j.recover("shop", intents=intents, start="beginning")

    page.goto(f"{site}effects?failed=1")

    expect(page.locator("#effects form")).to_have_count(1)
    expect(page.locator("#effects form tbody tr")).to_have_count(4)


@pytest.mark.parametrize("aim", ["hover", "focus"])
def test_live_update_waits_while_the_operator_aims_at_a_remedy(
    page: Page, airline: Airline, site: str, aim: str
) -> None:
    block(airline, "ann", "bob")
    page.clock.install()
    page.goto(site)
    for name in ("ann", "bob"):
        airline.j.admin.park_event("trips", airline.positions[name], **BY)
    page.clock.run_for(3_000)
    button = remedy(page, "dismiss_event").first.get_by_role("button")

    getattr(button, aim)()
    airline.j.admin.dismiss_event("trips", airline.positions["ann"], **BY)
    page.clock.fast_forward(HOUR * 1_000)

    expect(page.get_by_role("alert")).to_contain_text("The problems have changed")
    expect(button).to_contain_text("'ann'")
    button.click()
    expect(page.locator("#message")).to_contain_text("out of date")


@pytest.mark.parametrize("page", [{"java_script_enabled": False}], indirect=True)
def test_dismissal_asks_first_and_returns_to_its_page_without_a_script(page: Page, airline: Airline, site: str) -> None:
    block(airline, "ann", "bob")
    for name in ("ann", "bob"):
        airline.j.admin.park_event("trips", airline.positions[name], **BY)

    for name, start in {"bob": f"{site}?", "ann": f"{site}stream?name=ann&"}.items():
        page.goto(start)
        remedy(page, "dismiss_event", f"'{name}'").get_by_role("button").click()
        expect(page.locator("#preview")).to_contain_text(re.compile(f"'{name}'.*starting with payments"))
        assert name in [each.stream for each in airline.status().parked]
        page.get_by_label("Reason").fill("paid by hand")
        page.get_by_role("button", name="Dismiss").click()
        assert page.url.startswith(f"{start}done=dismiss-event")
        assert name not in [each.stream for each in airline.status().parked]


def test_read_only_site_shows_the_commands_of_the_same_remedies(page: Page, airline: Airline, site: str) -> None:
    block(airline, "ann")
    page.goto(site)
    commands = [each.get_attribute("data-command") for each in page.locator("form.remedy").all()]

    with mounted(airline.j) as client:
        page.goto(str(client.base_url))

    assert len(commands) == sum(len(each.remedies) for each in airline.j.admin.status().problems) > 0
    expect(page.locator("div.remedy code")).to_have_text(commands)
    expect(page.locator("main form")).to_have_count(0)
