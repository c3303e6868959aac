"""The pages of an effect whose retry failed permanently after an attempt that may have happened."""

from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.integration.ui.support import JARGON, mounted
from tests.support.refusals import RefusedShop

CHARGE = 'effect?key="charge"'


@pytest.mark.parametrize(
    "found, has_lookup, notice",
    [
        (None, True, "retry failed permanently, and is not sent again"),
        ("charge-1", True, "attempt failed permanently, but the lookup found a result"),
        (None, False, "effect failed permanently, but an earlier attempt may have succeeded"),
    ],
)
def test_page_explains_a_permanent_failure(tmp_path: Path, found: str | None, has_lookup: bool, notice: str) -> None:
    shop = RefusedShop(tmp_path, found=found, has_lookup=has_lookup)
    with closing(shop), mounted(shop.j, allow_writes=True) as client:
        shop.work_until_looked_up()

        text = client.get(CHARGE).text

    assert notice in text
    assert "a restore" not in text
    assert not JARGON.search(text)


@pytest.mark.needs("chromium")
def test_result_that_was_found_after_a_permanent_failure_is_accepted_alone(page: Page, tmp_path: Path) -> None:
    shop = RefusedShop(tmp_path, found="charge-1")
    with closing(shop), mounted(shop.j, allow_writes=True) as client:
        shop.work_until_looked_up()

        page.goto(f"{client.base_url}effects")
        expect(page.locator("td.cause")).to_contain_text('Found "charge-1" after a permanent failure')
        (effect,) = shop.j.admin.attention()
        expect(page.locator("td.cause small")).to_have_text(str(effect.record.error))
        expect(page.locator("td.cause small")).to_have_css("display", "block")
        expect(page.get_by_role("checkbox")).to_have_count(0)
        page.get_by_role("link", name="charge").click()
        page.get_by_label("Accept the found result").check()
        page.get_by_label("Reason").fill("it is paid")
        page.get_by_role("button", name="Record outcome").click()
        expect(page.locator("#heading .badge")).to_have_text("accepted")

        shop.work()
    assert (shop.requests, shop.shipped) == (2, 1)
