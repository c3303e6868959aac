"""Someone from support can tell what happened to an order without reading a key."""

import html
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

import journal
from journal import Committed, Execute, Intent, Journal, Transaction
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.cli import run

KEY_PARTS = re.compile(r'\["|##|[0-9a-f]{16}')


@dataclass
class Requested:
    owner: str


@dataclass
class WentLive:
    address: str


@dataclass
class Expired:
    after_days: int


def request_machine(tx: Transaction, name: str) -> None:
    tx.append(name, Requested("ann@example.org"))


def report_live(tx: Transaction, name: str) -> None:
    tx.append(name, WentLive("10.0.0.49"))
    tx.schedule(name, Expired(30), name="expiry", after=timedelta(days=30))


def send_mail() -> None:
    raise TimeoutError("the mail server did not answer")


def provision(event: Committed) -> list[Intent | Execute]:
    name = event.stream
    match event.data:
        case Requested():
            create = Intent(("create", name), lambda: {"id": "i-4821"}, idempotent=False)
            return [create, Execute(report_live, name, name="report")]
        case WentLive():
            return [Intent(event.effect_key("mail"), send_mail, idempotent=False, on_uncertain="continue")]
        case Expired():
            return [
                Intent(("delete", name), lambda: None, idempotent=False),
                Intent(event.effect_key("backup"), lambda: None, idempotent=False, give_up_if=lambda: True),
            ]
    return []


def rent_machine(j: Journal, clock: ManualClock) -> None:
    """Take a machine through its life. Its events come from `execute`, an `Execute` and a timer."""
    j.execute(request_machine, "vm-49", key="checkout#7f3a9c0e5b1d4e28")
    for _ in range(3):
        j.recover("provision", intents=provision)
        clock.advance(timedelta(days=16).total_seconds())
        j.admin.fire_timers()
    j.recover("provision", intents=provision)


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    return request.getfixturevalue("postgres_url") if request.param == "postgres" else str(tmp_path / "journal")


@pytest.fixture
def j(location: str) -> Iterator[Journal]:
    clock = ManualClock()
    with journal.open(location, create=True, events=Requested | WentLive | Expired, clock=clock) as opened:
        rent_machine(opened, clock)
        yield opened


def effects_on(page_html: str) -> list[str]:
    return [html.unescape(each) for each in re.findall(r"/effect\?[^>]+><bdi>([^<]+)", page_html)]


def test_stream_page_lists_the_effects_with_business_keys(j: Journal) -> None:
    with mounted(j) as client:
        text = client.get("stream?name=vm-49").text

    assert effects_on(text) == ["delete", "backup", "mail", "create"]


def test_status_and_show_name_an_effect_by_its_action_event_and_stream(j: Journal, location: str) -> None:
    [uncertain] = j.effects(phase="uncertain")
    j.close()

    status = run("status", location).stdout
    shown = run("show", location, json.dumps(uncertain.key)).stdout

    assert "mail for WentLive in vm-49" in status
    assert shown.startswith("mail for WentLive in vm-49  (at most once)")
    assert 'key ["vm-49",1,"report@' in shown
    assert "delete for Expired in vm-49" in run("show", location, '["delete","vm-49"]').stdout
    assert re.search(r"\d +WentLive +report@", run("show", location, "vm-49").stdout)


def test_label_has_an_id_that_tells_the_events_of_a_shared_stream_apart(j: Journal, location: str) -> None:
    event = j.append("machines", Requested("ben@example.org"), op_id="order-7")
    j.run_effect(event.effect_key("mail", "ben"), lambda: None)
    j.close()

    shown = run("show", location, '["machines",1,"order-7","mail","ben"]').stdout

    assert shown.startswith("mail ben for Requested 'order-7' in machines")


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("page", [{}, {"viewport": {"width": 375, "height": 700}}], indirect=True)
def test_pages_lead_from_an_alarm_to_the_order_without_showing_a_key(page: Page, j: Journal) -> None:
    with mounted(j) as client:
        page.goto(str(client.base_url))
        assert not KEY_PARTS.search(page.locator("main").inner_text())

        page.get_by_role("link", name="mail for WentLive in vm-49").click()
        expect(page.locator("h1")).to_have_text("mail for WentLive in vm-49")
        expect(page.locator("#details")).to_contain_text('["vm-49",1,"report@')

        page.get_by_role("link", name="Everything in vm-49").click()
        expect(page.locator("h2")).to_have_text(["#3 Expired", "#2 WentLive", "#1 Requested"])
        assert not KEY_PARTS.search(page.locator("main").inner_text())
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
