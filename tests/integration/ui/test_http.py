"""Pages, actions and access checks, without a browser."""

import contextlib
import html
import re
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import RedirectResponse

from journal import App, NotPerformed
from journal.admin import Admin
from journal.ui import create_app
from tests.integration.ui.support import JARGON, LOST, LOST_KEY, PAGES, POISON, mounted
from tests.support.mailer import Mailer


def form(app: App, action: str, **fields: str) -> dict[str, Any]:
    """Return a valid form for `POISON` or `LOST`."""
    is_job = action in ("retry", "cancel")
    record = Admin(app.journal).job("fulfil", "poison").job if is_job else app.journal.history(LOST_KEY)[-1]
    return {"action": action, "reason": "ticket 12", "position": record.position, **fields}


def check_pages_and_actions(app: App) -> None:
    with mounted(app, allow_writes=True) as client:
        for path, text in PAGES.items():
            page = client.get(path).raise_for_status().text
            assert text in page, path
            assert JARGON.findall(page) == [], path
        for action, status in (("retry", "pending"), ("cancel", "cancelled")):
            assert "ticket 12" in client.post(POISON, data=form(app, action), follow_redirects=True).text
            fields = Admin(app.journal).job("fulfil", "poison").timeline[-1].fields
            assert (fields["status"], fields["actor"]) == (status, "ana")
        for action, phase in (("uncertain", "uncertain"), ("not-performed", "failed"), ("accepted", "accepted")):
            data = form(app, action, result='"message-2"') | {"despite-failure": "on"}
            client.post(LOST, data=data, follow_redirects=True).raise_for_status()
            event = app.journal.history(LOST_KEY)[-1]
            assert (event.phase, event.reason) == (phase, "ticket 12 (by ana)")
        app.recover()
        assert Admin(app.journal).job("fulfil", "lost").job.result == "message-2"
        assert "No job or effect needs attention" in client.get("").text
        Admin(app.journal).erase("fulfil", "sent", actor="ana", reason="requested")
        assert "was erased" in client.get("job?handler=fulfil&id=sent").text


def test_job_page_lists_unread_messages(app: App) -> None:
    admin = Admin(app.journal)
    admin.deliver("fulfil", "poison", "approval", True, message_id="click-1", actor="ana", reason="asked")
    admin.cancel("fulfil", "poison", actor="ana", reason="obsolete")
    with mounted(app) as client:
        assert "click-1" in client.get(POISON).text.partition("Unread messages")[2]


def test_job_page_shows_the_latest_published_values(app: App) -> None:
    @app.handler
    def export(file: str) -> None:
        app.publish("stage", "reading")
        app.publish("stage", "<writing>")

    export.submit("a", id="a")
    app.recover()
    with mounted(app) as client:
        card = client.get("job?handler=export&id=a").text.partition("Published values")[2]
    assert "&lt;writing&gt;" in card
    assert "reading" not in card


def test_pages_and_actions_on_lmdb(app: App) -> None:
    check_pages_and_actions(app)


def test_pages_and_actions_on_postgres(postgres_url: str, app: App) -> None:
    check_pages_and_actions(app)


def test_pages_work_after_jobs_have_expired() -> None:
    mailer = Mailer(":memory:", retention=0)
    with contextlib.closing(mailer.app), mounted(mailer.app) as client:
        for name in "ab":
            mailer.run(name, f"mail:{name}")
        for path in ("", "jobs", "effects?all=1", "search?q=a", "search?q=b"):
            client.get(path).raise_for_status()
        for path in ("job?handler=fulfil&id=a", "job?handler=fulfil&id=b", 'effect?key=["mail","a"]'):
            assert client.get(path).status_code == 404


def test_paging_lists_every_row_once(app: App) -> None:
    app.journal.append_all("fulfil", [(f"o-{number}", {"to": f"lost-{number}"}) for number in range(55)])
    app.recover()
    with mounted(app) as client:
        for path, count in {"jobs?status=parked": 57, "effects": 56, "effects?all=1": 57}.items():
            first = client.get(path)
            (link,) = re.findall(r'href="([^"]+)">Next page', first.text)
            second = client.get(first.url.join(html.unescape(link)))
            rows = re.findall(r'<strong><a href="([^"]+)"', first.text + second.text)
            assert (len(rows), len(set(rows)), "Next page" in second.text) == (count, count, False)


def test_long_history_shows_the_first_and_latest_events(app: App) -> None:
    def decline() -> None:
        raise NotPerformed("declined")

    for _ in range(270):
        with pytest.raises(NotPerformed):
            app.journal.run_effect("often", decline)
    positions = [str(event.position) for event in app.journal.history("often")]

    with mounted(app) as client:
        page = client.get('effect?key="often"').text

    assert re.findall(r'title="Position (\d+)"', page) == [positions[0], *positions[-499:]]
    assert "40 records omitted after the first" in page


def test_invalid_or_stale_request_changes_nothing(app: App) -> None:
    head = app.journal.head()
    with mounted(app, allow_writes=True) as client:
        for path in ("?period=x", "jobs?status=x", "jobs?after=x", "job", "effect?key=[", "effects?after={}"):
            assert client.get(path).status_code == 400, path
        for path in ("job?handler=fulfil&id=x", 'effect?key="x"', "x"):
            assert client.get(path).status_code == 404, path
        for path, action in ((POISON, "cancel"), (LOST, "resend")):
            for change, code in [
                ({"position": "1"}, 409),
                ({"position": ""}, 400),
                ({"position": "null"}, 400),
                ({"reason": " "}, 400),
                ({"reason": "x" * 2**20}, 413),
                ({"action": "x"}, 400),
                ({"action": "accepted", "result": "unquoted"}, 400),
            ]:
                assert client.post(path, data=form(app, action) | change).status_code == code
    assert app.journal.head() == head


def test_foreign_origin_or_host_is_rejected(app: App) -> None:
    head, data = app.journal.head(), form(app, "resend")
    with mounted(app, allow_writes=True, allowed_hosts=["127.0.0.1", "::1", "shop.example"]) as client:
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
    assert app.journal.head() == head


def test_site_is_read_only_by_default(app: App) -> None:
    head = app.journal.head()
    with mounted(app) as client:
        for path, action in ((POISON, "cancel"), (LOST, "resend")):
            assert 'method="post"' not in client.get(path).raise_for_status().text
            assert client.post(path, data=form(app, action)).status_code == 403
    assert app.journal.head() == head


@pytest.mark.parametrize("answer, code", [(None, 403), ("", 403), (RedirectResponse("/login"), 307), (True, 500)])
def test_only_a_name_from_authorize_grants_access(app: App, answer: object, code: int) -> None:
    async def authorize(request: Request) -> object:
        return answer

    head = app.journal.head()
    with mounted(app, authorize=authorize, allow_writes=True) as client:
        client.headers["Connection"] = "close"  # The server closes a connection after an exception.
        responses = [*map(client.get, PAGES), client.post(LOST, data=form(app, "resend"))]
    assert {(each.status_code, "example.org" in each.text) for each in responses} == {(code, False)}
    assert app.journal.head() == head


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
def test_invalid_option_is_rejected(name: str, value: object, error: type[Exception]) -> None:
    options: dict[str, Any] = {"source": App(":memory:"), "authorize": lambda _request: None, name: value}
    with pytest.raises(error):
        create_app(**options)


def test_failed_job_shows_its_error_and_a_cleanup_can_be_stopped(app: App) -> None:
    @app.handler(permanent=ValueError, cleanup=[])
    def pay(iban: str) -> None:
        if not iban:
            raise ValueError("invalid IBAN")
        app.wait_for("approval")

    _, job = pay.submit_all([("bad", ""), ("good", "DE89")])
    app.recover()
    job.cancel()
    with mounted(app, allow_writes=True) as client:
        assert "bad" in client.get("jobs?status=failed").text
        page = client.get("job?handler=pay&id=bad").text
        assert all(text in page for text in ("failed permanently", "invalid IBAN", "Job failed"))
        assert "Stop the cleanup" in client.get("job?handler=pay&id=good").text
        client.post("job?handler=pay&id=good", data={"action": "force", "reason": "x", "position": job.info().position})
    assert job.info().status == "cancelled"
