"""The UI in Chromium."""

import contextlib
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Error, Page, expect
from starlette.responses import HTMLResponse
from starlette.routing import Route, Router

from journal import App, Retry, Uncertain
from journal.admin import Admin
from tests.integration.ui.support import ACTION_PATHS, LOST, LOST_KEY, PAGES, POISON, mounted
from tests.support.browser import serve
from tests.support.shop import Shop

pytestmark = pytest.mark.needs("chromium")

HOSTILE = "\"' data-evil </title></select></pre><img data-evil src=x onerror=alert(1)>{{7*7}}/../?&#%\u202e" + "W" * 60


@contextlib.contextmanager
def journal_ui(path: Path, *options: str) -> Iterator[str]:
    """Run the command and yield its link. Its stderr goes to `ui.log`, next to the journal."""
    command = [sys.executable, "-m", "journal", "ui", str(path), "--port=0", "--json", *options]
    with (
        path.with_name("ui.log").open("w") as log,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log) as process,
    ):
        assert process.stdout
        try:
            yield json.loads(process.stdout.readline())["url"]
        finally:
            process.terminate()
        assert process.stdout.read() == b""


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with ThreadPoolExecutor(1) as thread:  # The providers need an event loop, and Playwright occupies this thread's.
        shop = thread.submit(Shop(tmp_path / "journal", workers=1).__enter__).result()
        yield shop
        thread.submit(shop.close).result()


def test_mail_lost_in_a_crash_is_resent_and_arrives_once(page: Page, shop: Shop, tmp_path: Path) -> None:
    with journal_ui(tmp_path / "journal", "--allow-writes", "--actor=ana") as link:
        with shop.kill_at("mail-started"):
            shop.order("order-7")
        shop.finish()
        assert shop.providers.mails == [("order-7", "reminder")]

        page.goto(link)
        row = page.locator(".row", has_text="mail for order-7")
        expect(row).to_contain_text("ann@example.org")
        row.get_by_role("link", name="mail").click()
        page.get_by_label("It did not happen: resend").check()
        page.get_by_label("Reason").fill("not in the mail log")
        page.get_by_role("button", name="Record outcome").dblclick()

        expect(page.locator("#heading .badge")).to_have_text("accepted")
        shop.advance(timedelta(days=1))
        shop.finish()
        assert shop.providers.mails == [("order-7", "reminder"), ("order-7", "receipt")]
    events = map(json.loads, (tmp_path / "ui.log").read_text().splitlines())
    actions = [(each["action"], each["actor"], each["reason"]) for each in events if each["event"] == "operator_action"]
    assert actions == [("resend", "ana", "not in the mail log")]


def test_command_requires_its_token_and_does_not_leak_it(page: Page, app: App, tmp_path: Path) -> None:
    sent = []
    page.on("request", lambda request: sent.append((request.url, request.headers)))
    with journal_ui(tmp_path / "journal") as link:
        url, token = link.split("#token=")
        assert url.startswith("http://127.0.0.1:")
        headers = {"Sec-Fetch-Site": "same-origin", "Cookie": f"journal-ui-{httpx.URL(url).port}=guess"}
        with httpx.Client(base_url=url, headers=headers, timeout=60) as client:
            for response in [*map(client.get, PAGES), client.post(LOST)]:
                assert (response.status_code, "Sign in" in response.text) == (403, True)
        page.goto(f"{url}#token=guess")
        expect(page.get_by_role("alert")).to_contain_text("not valid")

        page.goto(link)

        expect(page.get_by_role("contentinfo")).to_contain_text("Read-only")
        assert page.url == url
        for path in ACTION_PATHS:  # The token is that of a read-only site.
            answer = page.request.post(f"{url}{path}", headers={"Origin": url.rstrip("/")})
            assert (answer.status, "read-only" in answer.text()) == (403, True), path
        (cookie,) = page.context.cookies()
        assert (cookie["httpOnly"], cookie["sameSite"]) == (True, "Strict")
    assert token not in f"{sent}{cookie}{page.content()}{(tmp_path / 'ui.log').read_text()}"


@pytest.mark.parametrize("draft", ["", "half a sent"])
def test_live_update_keeps_the_form_and_a_stale_action_is_rejected(page: Page, app: App, draft: str) -> None:
    page.clock.install()
    reason = page.get_by_label("Reason")
    with mounted(app, allow_writes=True) as client:
        page.goto(f"{client.base_url}{LOST}")
        if draft:
            reason.fill(draft)
        Admin(app.journal).resolve(LOST_KEY, Uncertain(), actor="ben", reason="asked the provider")
        head = app.journal.head()
        page.clock.run_for(3_000)

        expect(page.locator(".timeline")).to_contain_text("asked the provider")
        expect(page.locator("#actions .stale")).to_be_visible()
        expect(reason).to_have_value(draft)

        page.get_by_label("It did not happen: resend").check()
        reason.fill("not sent")
        reason.press("Enter")
        expect(page.locator(".form-error")).to_contain_text("out of date")
        expect(reason).to_have_value("not sent")
        assert app.journal.head() == head
    page.clock.run_for(3_000)
    expect(page.locator("#offline")).to_be_visible()


def test_page_on_another_port_cannot_frame_the_site_or_submit_a_form(page: Page, app: App) -> None:
    head = app.journal.head()
    with mounted(app, allow_writes=True) as client:
        attack = HTMLResponse(f"""<iframe src='{client.base_url}'></iframe>
            <form method=post action='{client.base_url}{LOST}'><input name=action value=resend><input name=reason value=x>
            <input name=position value={app.journal.history(LOST_KEY)[-1].position}><button>Win</button>""")
        with serve(Router([Route("/", attack)])) as url:
            page.goto(url)
            assert page.frames[1].url.startswith("chrome-error:")
            page.get_by_role("button").click()
            expect(page.locator("#message")).to_contain_text("did not come from a page of this site")
    assert app.journal.head() == head


def test_hostile_text_is_inert_and_every_linked_page_fits_a_phone(page: Page, tmp_path: Path) -> None:
    app, paths = App(tmp_path / "<img data-evil>"), iter([True, False])

    @app.effect(name=HOSTILE, limit=app.limit(HOSTILE, rate=(9, 60)))
    def mail(order: dict[str, str]) -> str:
        if order["case"] == "uncertain":
            raise TimeoutError(HOSTILE)
        return HOSTILE

    step = app.step(name=f"step{HOSTILE}")(lambda: HOSTILE)
    other = app.effect(name=f"other{HOSTILE}")(lambda order: HOSTILE)

    @app.handler(HOSTILE, name=HOSTILE, retry=Retry(attempts=1), labels=lambda _: {HOSTILE: HOSTILE})
    def fulfil(order: dict[str, str]) -> str:
        if order["case"] == "parked":
            raise ValueError(HOSTILE)
        if order["case"] == "diverged":
            (mail if next(paths, False) else other)(order)
        app.wait_for(HOSTILE)
        return f"{step()}{mail(order)}"

    @app.schedule("0 2 1 1 *", name=f"nightly{HOSTILE}")
    def nightly(at: datetime) -> None:
        fulfil.submit({"case": "child"}, id=f"child{HOSTILE}").result()

    with contextlib.closing(app):
        admin, by = Admin(app.journal), {"actor": HOSTILE, "reason": HOSTILE}
        for case in ("uncertain", "completed", "parked", "diverged", "cancelled"):
            fulfil.submit({HOSTILE: HOSTILE, "case": case}, id=case + HOSTILE)
        nightly.submit(datetime.now(UTC), id=HOSTILE)
        app.recover()
        for case in ("uncertain", "completed", "diverged"):
            admin.deliver(HOSTILE, case + HOSTILE, HOSTILE, HOSTILE, actor=HOSTILE, reason=HOSTILE)
        admin.cancel(HOSTILE, f"cancelled{HOSTILE}", actor=HOSTILE, reason=HOSTILE)
        app.journal.run_effect(HOSTILE, lambda: HOSTILE)
        app.recover()
        admin.pause("effect", HOSTILE, **by)
        page.set_viewport_size({"width": 360, "height": 700})
        with app.worker(), mounted(app, HOSTILE, allow_writes=True) as client:
            reflected = [("search", "q"), ("effects", "name"), ("", "done"), ("", "skipped")]
            reflected += [("jobs", name) for name in ("id", "prefix", "error", "label")]
            rejected = [("jobs", "status"), ("jobs", "group"), ("bulk", "action"), ("schedule", "name")]
            codes = {f"{path}?{httpx.QueryParams({name: HOSTILE})}": 200 for path, name in reflected}
            codes |= {f"{path}?{httpx.QueryParams({name: HOSTILE})}": 400 for path, name in rejected}
            codes[f"schedule?{httpx.QueryParams(name=HOSTILE)}"] = 404
            codes[f"bulk?{httpx.QueryParams(action='cancel', error=HOSTILE)}"] = 200
            urls = [*codes, "jobs", "effects?all=1", "handlers", "limits", "schedules", "workers"]
            seen = ""
            for url in urls:
                response = page.goto(f"{client.base_url}{url}")
                assert response
                assert response.status == codes.get(url, 200), url
                assert page.locator("[data-evil]").count() == 0, url
                text, width, links = page.evaluate(
                    "[document.body.innerText, document.documentElement.scrollWidth,"
                    " [...document.querySelectorAll('.row a')].map(link => link.href)]"
                )
                assert ("onerror=alert(1)>{{7*7}}" in text, "\u202e" in text, width) == (True, False, 360), url
                seen += text
                links = {link.removeprefix(str(client.base_url)) for link in links if "status=" not in link}
                urls.extend(links - set(urls))
            visited = Counter(url.partition("?")[0] for url in urls)
            assert (visited["job"], visited["effect"], visited["pause"], visited["schedule"]) == (7, 4, 4, 2)
            for title in ("Tracebacks", "Where the replay diverged", "Children", "Waits for", "Retry 1 job"):
                assert title in seen
            with pytest.raises(Error, match="Content Security Policy"):
                page.add_script_tag(content="alert(1)")


def test_live_update_keeps_a_traceback_open_or_closed(page: Page, app: App) -> None:
    page.clock.install()
    with mounted(app) as client:
        page.goto(f"{client.base_url}{POISON}")
        page.locator("summary").click()
        Admin(app.journal).cancel("fulfil", "poison", actor="ben", reason="gave up")
        page.clock.run_for(3_000)

        expect(page.locator(".timeline")).to_contain_text("gave up")
        expect(page.locator("details pre")).to_be_hidden()
