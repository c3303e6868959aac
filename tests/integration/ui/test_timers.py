"""The overview shows the timers that need an operator, and a stream's page lists its timers."""

import shlex
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.timer_incidents import HOSTILE_NAMES, failing_timers, set_expiry


@pytest.mark.needs("chromium")
def test_commands_on_the_pages_end_the_alarm(page: Page, new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    with failing_timers(location, HOSTILE_NAMES) as j, mounted(j) as client:
        set_expiry(j, "imported", days=-8)
        set_expiry(j, "healthy", days=1)

        page.goto(str(client.base_url))
        expect(page.get_by_role("main")).to_contain_text("1 pending, 6 failing, 1 held")
        commands = [each.get_attribute("data-command") for each in page.locator(".remedy").all()]
        for name in HOSTILE_NAMES:
            page.goto(str(client.base_url.join("stream").copy_add_param("name", name)))
            expect(page.get_by_role("main")).to_contain_text('"expired": "seat-7"')
            expect(page.get_by_role("main")).to_contain_text("the order is locked")
            assert page.get_by_text("journal cancel-timer").inner_text() in commands

    for command in commands:
        _, *arguments = shlex.split(command.replace("$JOURNAL_URL", location))
        assert run(*arguments).exit_code == 0
    assert run("status", location).exit_code == 0


def test_summary_explains_why_no_timer_is_next_when_all_are_failing(new_journal_location: Callable[[], str]) -> None:
    with failing_timers(new_journal_location(), HOSTILE_NAMES) as j, mounted(j) as client:
        assert "These timers are blocked" in client.get("").text

        set_expiry(j, "healthy", days=1)
        assert "These timers are blocked" not in client.get("").text
