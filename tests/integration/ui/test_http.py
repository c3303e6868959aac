"""Pages, actions and access checks, without a browser."""

import html
import re
from datetime import timedelta
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import RedirectResponse

import journal
from journal import Journal, NotPerformed
from journal.testing import ManualClock
from journal.ui import create_app
from tests.integration.ui.support import JARGON, LOST, LOST_KEY, PAGES, POISON, mounted, order, remedy_request


def form(orders: Journal, action: str, **fields: str) -> dict[str, Any]:
    """Return a valid form for `LOST`."""
    record = orders.store.history(LOST_KEY)[-1]
    return {"action": action, "reason": "ticket 12", "position": record.position, **fields}


def check_pages_and_actions(orders: Journal) -> None:
    with mounted(orders, allow_writes=True) as client:
        for path, text in PAGES.items():
            page = client.get(path).raise_for_status().text
            assert text in page, path
            assert JARGON.findall(re.sub('data-reason="[^"]*"', "", page)) == [], path
        orders.admin.park_event("fulfil", orders.admin.consumers()[0].position or 0, actor="ben", reason="later")
        client.post(**remedy_request(client, POISON, "^journal dismiss"), follow_redirects=True).raise_for_status()
        last = orders.admin.consumers()[0].actions[-1]
        assert (last.action, last.op_id, last.actor) == ("dismiss", "poison", "ana")
        for action, phase in (("uncertain", "uncertain"), ("not-performed", "failed"), ("accepted", "accepted")):
            data = form(orders, action, result="message-2")
            client.post(LOST, data=data, follow_redirects=True).raise_for_status()
            event = orders.store.history(LOST_KEY)[-1]
            assert (event.phase, event.reason) == (phase, "ticket 12 (by ana)")
        assert orders.result(LOST_KEY) == "message-2"
        assert "No uncertain effects" in client.get("effects").text

        orders.admin.erase_effect(LOST_KEY, actor="ana", reason="requested")
        assert "message-2" not in client.get(LOST).text


def test_pages_and_actions_on_lmdb(orders: Journal) -> None:
    check_pages_and_actions(orders)


def test_pages_and_actions_on_postgres(postgres_url: str, orders: Journal) -> None:
    check_pages_and_actions(orders)


def test_pages_work_after_effects_were_pruned() -> None:
    clock = ManualClock()
    with journal.open(":memory:", clock=clock) as j, mounted(j) as client:
        j.effect(("mail", "a"), run=lambda: "message-1")
        j.append("orders", 1, op_id="a")
        clock.advance(60)
        assert j.store.prune_effects(older_than=timedelta(0)) == 1

        for path in ("", "effects?all=1", "search?q=a", "search?q=mail"):
            client.get(path).raise_for_status()
        assert client.get('effect?key=["mail","a"]').status_code == 404


def test_paging_lists_every_row_once() -> None:
    with journal.open(":memory:") as j, mounted(j) as client:
        order(j, *(f"lost-{number}" for number in range(56)), "sent")
        for path, count in {"effects": 56, "effects?all=1": 57}.items():
            first = client.get(path)
            (link,) = re.findall(r'href="([^"]+)">Next page', first.text)
            second = client.get(first.url.join(html.unescape(link)))
            rows = re.findall(r'<strong><a href="([^"]+)"', first.text + second.text)
            assert (len(rows), len(set(rows)), "Next page" in second.text) == (count, count, False)


def test_long_history_shows_the_first_and_latest_events(orders: Journal) -> None:
    def decline() -> None:
        raise NotPerformed("declined")

    for _ in range(270):
        with pytest.raises(NotPerformed):
            orders.run_effect("often", decline)
    positions = [str(event.position) for event in orders.store.history("often")]

    with mounted(orders) as client:
        page = client.get('effect?key="often"').text

    assert re.findall(r'title="Position (\d+)"', page) == [positions[0], *positions[-499:]]
    assert "40 records omitted after the first" in page


def test_invalid_or_stale_request_changes_nothing(orders: Journal) -> None:
    head = orders.head()
    with mounted(orders, allow_writes=True) as client:
        for path in ("consumer", "effect", "effects?group=a&group=b", "effect?key=[", "effects?after={}"):
            assert client.get(path).status_code == 400, path
        for path in ("consumer?name=x", "pause?name=x", 'effect?key="x"', "x"):
            assert client.get(path).status_code == 404, path
        assert client.post("remedy?remedy=unknown", data={"reason": "x"}).status_code == 409
        for change, code in [
            ({"position": "1"}, 409),
            ({"position": ""}, 400),
            ({"position": "null"}, 400),
            ({"reason": " "}, 400),
            ({"reason": "x" * 2**20}, 413),
            ({"action": "x"}, 400),
            ({"action": "accepted", "result": "unquoted", "result_type": "json"}, 400),
        ]:
            assert client.post(LOST, data=form(orders, "resend") | change).status_code == code
    assert orders.head() == head


def test_foreign_origin_or_host_is_rejected(orders: Journal) -> None:
    head, data = orders.head(), form(orders, "resend")
    with mounted(orders, allow_writes=True, allowed_hosts=["127.0.0.1", "::1", "shop.example"]) as client:
        for origin in ("https://evil.example", "http://127.0.0.1:1", "null"):
            assert client.post(LOST, data=data, headers={"Origin": origin}).status_code == 403
        assert client.post(LOST, data=data, headers={"Sec-Fetch-Site": "same-site"}).status_code == 403
        del client.headers["Origin"]
        assert client.post(LOST, data=data).status_code == 403
        for host in ("evil.example", "shop.example.evil.example", "127.0.0.1:80@evil.example"):
            headers = {"Host": host, "Origin": f"http://{host}"}
            assert client.get(LOST, headers=headers).status_code == 400
            assert client.post(LOST, data=data, headers=headers).status_code == 400
        for host in ("Shop.example", "[::1]:8642"):
            assert client.get(LOST, headers={"Host": host}).status_code == 200
    assert orders.head() == head


def test_site_is_read_only_by_default(orders: Journal) -> None:
    head = orders.head()
    with mounted(orders) as client:
        for path in (POISON, LOST):
            assert 'method="post"' not in client.get(path).raise_for_status().text
        assert client.post(LOST, data=form(orders, "resend")).status_code == 403
    assert orders.head() == head


@pytest.mark.parametrize("answer, code", [(None, 403), ("", 403), (RedirectResponse("/login"), 307), (True, 500)])
def test_only_a_name_from_authorize_grants_access(orders: Journal, answer: object, code: int) -> None:
    async def authorize(request: Request) -> object:
        return answer

    head = orders.head()
    with mounted(orders, authorize=authorize, allow_writes=True) as client:
        client.headers["Connection"] = "close"  # The server closes a connection after an exception.
        responses = [*map(client.get, PAGES), client.post(LOST, data=form(orders, "resend"))]
    assert {(each.status_code, "example.org" in each.text) for each in responses} == {(code, False)}
    assert orders.head() == head


@pytest.mark.parametrize(
    "name, value, error",
    [
        ("source", "shop.journal", TypeError),
        ("authorize", None, TypeError),
        ("allow_writes", "false", TypeError),
        ("allowed_hosts", "shop.example", TypeError),
        ("allowed_hosts", ["*"], ValueError),
        ("allowed_hosts", ["shop.example:80"], ValueError),
    ],
)
def test_invalid_option_is_rejected(orders: Journal, name: str, value: object, error: type[Exception]) -> None:
    options: dict[str, Any] = {"source": orders, "authorize": lambda _request: None, name: value}
    with pytest.raises(error):
        create_app(**options)


def test_outcome_that_contradicts_a_success_is_rejected_with_its_reason(orders: Journal) -> None:
    head = orders.head()
    position = orders.store.history(("mail", "sent@example.org"))[-1].position
    with mounted(orders, allow_writes=True) as client:
        data = {"action": "not-performed", "reason": "ticket 12", "position": position}
        response = client.post('effect?key=["mail","sent@example.org"]', data=data)

    assert (response.status_code, orders.head()) == (409, head)
    assert "cannot be resolved" in response.text
