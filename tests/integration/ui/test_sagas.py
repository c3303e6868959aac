"""An operator finds sagas and decides about them with only the pages."""

import html
import json
import re

import pytest
from playwright.sync_api import expect

import journal
from journal import NotPerformed, Saga, Step, Uncertain, Undo
from tests.integration.ui.support import mounted, remedy
from tests.support.open_orders import BASKET, OpenOrders
from tests.support.operators import BY
from tests.support.postgres import connect
from tests.support.threads import wait_until


@pytest.fixture
def shop(new_journal_location, tmp_path):
    return OpenOrders(new_journal_location(), tmp_path / "shop.log")


def linked_streams(response):
    return re.findall(r'<strong><a href="/stream\?name=[^"&]*"><bdi>(.*?)</bdi>', response.raise_for_status().text)


def form_of(site, stream, action):
    text = site.get("/stream", params={"name": stream}).raise_for_status().text
    position = re.search(r'name="position" value="(\w+)"', text)[1]
    fields = {"position": position, "action": action, "wait": "review", "answer": "true", "reason": "ticket 47"}
    return {"url": "/saga", "params": {"name": stream}, "data": fields}


@pytest.mark.needs("chromium")
def test_operator_answers_cancels_and_abandons_orders(page, shop):
    shop.failures["charge 4"] = NotPerformed("the bank is down")
    shop.work("17", "9", "30", "4")
    main, left = page.get_by_role("main"), page.locator(".abandonment")

    def apply(notice):
        page.get_by_role("textbox", name="Reason").fill("ticket 47")
        with page.expect_navigation():
            page.get_by_role("button", name="Apply").click()
        expect(page.get_by_role("status")).to_contain_text(notice)

    def open_oldest(*listed):
        page.get_by_role("link", name="Sagas", exact=True).click()
        expect(page.locator("#sagas strong")).to_have_text(listed)
        main.get_by_role("link", name=listed[0]).click()

    with journal.open(shop.location) as j, mounted(j, allow_writes=True) as client:
        page.goto(str(client.base_url))
        page.get_by_role("searchbox").fill("#30")
        page.keyboard.press("Enter")
        main.get_by_role("link", name="order/30").click()
        expect(main).to_contain_text("Deadline")
        expect(main).not_to_contain_text("cancel-timer")
        page.get_by_label("Answer it").check()
        page.get_by_label("Value, as JSON").fill('"by phone"')
        apply("The answer was stored")

        open_oldest("order/17", "order/9", "order/30", "order/4")
        page.get_by_label("Abandon it").check()
        expect(left).to_be_visible()
        expect(left).to_contain_text("undo charge")
        apply("The saga was abandoned")
        expect(page.locator("#saga")).to_contain_text(re.compile("Undos that won.t run undo charge"))
        expect(page.locator("#actions")).to_be_hidden()

        open_oldest("order/9", "order/30", "order/4")
        page.get_by_label(re.compile("Cancel it")).check()
        apply("The saga was cancelled")
        expect(page.get_by_label(re.compile("Cancel it"))).to_have_count(0)
    shop.work()

    assert shop.statuses == {"30": "done", "17": "abandoned", "9": "undone", "4": "running"}
    assert sorted(shop.calls[3:]) == ["refund 9", "ship 30 by phone"]


class Declined(Exception):
    pass


REFUND = ("order/1", "undo", "charge")


def with_refund(error):
    """Return a saga that has to be undone, and whose refund raises an error."""

    def refund(*_):
        raise error

    def ship(_):
        raise Declined("out of stock")

    steps = [Step("charge", lambda _: "ch_1", undo=Undo(refund)), Step("ship", ship, undo="impossible")]
    return Saga("order", int, steps, permanent=Declined)


@pytest.mark.needs("chromium")
def test_refund_is_recorded_as_done_although_it_was_retried_while_the_form_was_open(page, new_journal_location):
    orders = with_refund(Declined("card closed"))

    def declines():
        return sum(each.reason == "declined" for each in j.store.history(REFUND))

    with (
        journal.open(new_journal_location(), create=True, state=orders.reducer) as j,
        mounted(j, allow_writes=True) as client,
        orders.consumer(j),
    ):
        orders.start(j, "1", 100)
        wait_until(lambda: j.admin.status().needs_operator)
        page.goto(str(client.base_url))
        remedy(page, "resolve").get_by_role("button", name="Record as done").click()
        page.get_by_label("Receipt or result").fill("receipt 47")
        page.get_by_role("textbox", name="Reason").fill("refunded by transfer")

        j.admin.retry_consumer("order", **BY)
        wait_until(lambda: declines() == 2)
        expect(page.locator("#actions .stale")).to_contain_text("you can still record that it happened")
        with page.expect_navigation():
            page.get_by_role("button", name="Record outcome").click()

        wait_until(lambda: orders.get(j, "1").status == "undone")
        assert (j.result(REFUND), declines()) == ("receipt 47", 2)


def test_page_of_a_refund_whose_outcome_stays_unknown_asks_for_action(new_journal_location):
    orders = with_refund(TimeoutError())
    with journal.open(new_journal_location(), create=True, state=orders.reducer, grace=0) as j, mounted(j) as client:
        orders.start(j, "1", 100)
        for _ in range(2):
            orders.recover(j, max_sleep=0)
        j.admin.resolve(REFUND, Uncertain(), **BY)
        orders.recover(j, max_sleep=0)
        [problem] = [each for each in j.admin.status().problems if each.needs_operator]

        effect = html.unescape(client.get("effect", params={"key": json.dumps(REFUND)}).text)
        stream = html.unescape(client.get("stream", params={"name": "order/1"}).text)

    assert f"Action required: {problem.summary}" in re.sub("<.*?>", "", effect)
    assert "need to do anything" not in effect + stream


def test_list_has_further_pages_and_no_input(shop, monkeypatch):
    monkeypatch.setattr("journal.ui.pages._PAGE_ROWS", 2)
    shop.failures["charge 3"] = NotPerformed("the bank is down")
    shop.work("4", "3", "2", "1")

    with shop.site() as site:
        first = site.get("/sagas")
        second = site.get(html.unescape(re.search(r'href="([^"]*)">Next page', first.text)[1]))
        assert linked_streams(site.get("/sagas?name=trip")) == []

    assert [linked_streams(first), linked_streams(second)] == [["order/4", "order/3"], ["order/2", "order/1"]]
    assert ("the bank is down" in first.text, "Secret" in first.text) == (True, False)
    assert "Next page" not in second.text


def test_search_finds_an_ended_saga_by_its_id(shop):
    shop.work("17", "170")
    shop.decide("cancel", "order/17")
    shop.work()

    with shop.site() as site:
        for text in ("17", "#17", "order 17", "Order/17", "order #17"):
            assert linked_streams(site.get("/search", params={"q": text})) == ["order/17"], text
        assert linked_streams(site.get("/search", params={"q": "order/17"})) == ["order/17", "order/170"]


def test_consumer_offers_no_dismissal_for_a_saga_until_it_has_ended(shop):
    shop.work("1", "2")
    query = {"name": "order", "stream": "order/1"}

    with shop.site() as site:
        assert "action=dismiss-stream" not in site.get("/consumer", params=query).raise_for_status().text

    shop.decide("cancel", "order/1")
    shop.work()
    with shop.site() as site:
        assert "action=dismiss-stream" in site.get("/consumer", params=query).text


def test_form_that_is_stale_or_not_allowed_changes_nothing(shop):
    shop.failures["charge 1"] = NotPerformed("the bank is down")
    shop.work("1")
    with shop.site() as site:
        stale = form_of(site, "order/1", "abandon-saga")
    shop.failures.clear()
    with shop.open() as j:
        j.admin.retry_consumer("order", actor="bob", reason="the bank is back")
    shop.work()

    with shop.site() as site:
        fresh = form_of(site, "order/1", "answer-saga")
        assert site.post(**stale).status_code == 409
        assert site.post(**fresh, headers={"Origin": "http://other.example"}).status_code == 403
        for change, status in [({"reason": ""}, 400), ({"answer": "false"}, 400), ({"wait": "reviw"}, 409)]:
            assert site.post(**fresh | {"data": fresh["data"] | change}).status_code == status
    with shop.site(allow_writes=False) as site:
        assert site.post(**fresh).status_code == 403
        assert 'method="post"' not in site.get("/stream?name=order/1").text
    shop.work()

    assert shop.statuses == {"1": "waiting"}


def test_abandoned_saga_shows_its_effect_in_doubt(shop):
    shop.failures["charge 1"] = TimeoutError()
    shop.work("1")

    with shop.site() as site:
        before = site.get("/stream?name=order/1").text
        after = site.post(**form_of(site, "order/1", "abandon-saga")).raise_for_status().text

    for text in (before, after):
        assert re.search(r"In doubt</dt> <dd><a .*?charge", text)


@pytest.mark.postgres
def test_saga_in_the_outbox_can_be_found_and_answered(postgres_url, tmp_path):
    shop = OpenOrders(postgres_url, tmp_path / "shop.log")
    with shop.open() as j, connect(postgres_url) as connection:
        shop.saga.start(j, "1", BASKET, connection=connection)

    with shop.site() as site:
        assert site.get("/stream?name=order/2").status_code == 404
        assert linked_streams(site.get("/sagas")) == linked_streams(site.get("/search?q=%231")) == ["order/1"]
        text = site.get("/stream?name=order/1").text
        assert ("The saga is enqueued" in text, '<option value="review">' in text) == (True, True)
        site.post(**form_of(site, "order/1", "answer-saga")).raise_for_status()
    shop.work()

    assert shop.statuses == {"1": "done"}
