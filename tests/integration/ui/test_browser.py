"""The UI in Chromium."""

import contextlib
import json
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
from playwright.sync_api import Error, Page, expect
from starlette.responses import HTMLResponse
from starlette.routing import Route, Router

from journal import App, Retry, Uncertain
from journal.admin import Admin
from journal.testing import ManualClock
from tests.integration.ui.support import ACTION_PATHS, HOSTILE, JARGON, LOST, LOST_KEY, PAGES, POISON, mounted
from tests.support.browser import serve
from tests.support.checkout import Checkout
from tests.support.cli import json_logger, run
from tests.support.incident import Outage
from tests.support.receipts import Receipts
from tests.support.shop import Shop
from tests.support.volumes import Volume

LONGEST_PAUSE_MS = 300_000

pytestmark = pytest.mark.needs("chromium")

DESKTOP: dict[str, Any] = {"viewport": {"width": 1440, "height": 900}}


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
        page.locator(".row").get_by_role("link", name="mail(").click()
        expect(page.locator("#records")).to_contain_text("ann@example.org")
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


def test_logs_pass_the_audit_after_an_effect_is_resolved(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    receipts = Receipts(tmp_path / "journal")
    logger = json_logger(tmp_path / "service.log")
    receipts.leave_uncertain(logger)
    monkeypatch.setenv("JOURNAL_LOG", str(tmp_path / "operator.log"))
    with journal_ui(tmp_path / "journal", "--allow-writes") as link:
        page.goto(link)
        page.locator(".card", has_text="Stuck consumers").get_by_role("link", name="mail").click()
        page.get_by_label("It happened").check()
        page.get_by_label("Result as JSON").fill("null")
        page.get_by_label("Reason").fill("in the mail log")
        page.get_by_role("button", name="Record outcome").click()
        expect(page.locator("#heading .badge")).to_have_text("accepted")
        receipts.recover(logger=logger)

        logs = (tmp_path / "service.log", tmp_path / "operator.log")
        audit = run("audit", "logs", receipts.location, *logs, "--complete")

    assert audit.exit_code == 0, audit.output
    assert receipts.done == ["mail slow", "ship slow"]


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
    page.clock.fast_forward(LONGEST_PAUSE_MS)
    expect(page.locator("#offline")).to_be_visible()


def test_page_on_another_port_cannot_frame_the_site_or_submit_a_form(page: Page, app: App) -> None:
    head = app.journal.head()
    with mounted(app, allow_writes=True) as client:
        attack = HTMLResponse(f"""<iframe src='{client.base_url}'></iframe>
            <form method=post action='{client.base_url}{LOST}'>
            <input name=action value=resend><input name=reason value=x>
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

    @app.handler(name=HOSTILE, retry=Retry(attempts=1), labels=lambda _: {HOSTILE: HOSTILE})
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
            urls = [*codes, "jobs", "effects", "effects?all=1", "handlers", "limits", "schedules", "workers"]
            seen = ""
            for url in urls:
                response = page.goto(f"{client.base_url}{url}")
                assert response
                assert response.status == codes.get(url, 200), url
                assert page.locator("[data-evil]").count() == 0, url
                text, width, links = page.evaluate(
                    "[document.body.innerText, document.documentElement.scrollWidth,"
                    " [...document.querySelectorAll('.row a, td a')].map(link => link.href)]"
                )
                assert ("onerror=alert(1)>{{7*7}}" in text, "\u202e" in text, width) == (True, False, 360), url
                seen += text
                links = {link.removeprefix(str(client.base_url)) for link in links if "status=" not in link}
                urls.extend(links - set(urls))
            visited = Counter(url.partition("?")[0] for url in urls)
            assert (visited["job"], visited["effect"], visited["pause"], visited["schedule"]) == (7, 4, 4, 2)
            assert JARGON.findall(seen) == []
            for title in (
                "Resolve selected",
                "Retry selected",
                "Where the replay diverged",
                "Children",
                "Waits for",
                "Retry 1 job",
            ):
                assert title in seen
            page.goto(f"{client.base_url}effects")
            submit_selection(page, "Resolve selected", choice="They did not happen: resend")
            expect(page.get_by_role("status")).to_contain_text("Resolved 1 effect.")
            page.goto(f"{client.base_url}jobs?{httpx.QueryParams(handler=HOSTILE, id=f'parked{HOSTILE}')}")
            submit_selection(page, "Cancel selected")
            expect(page.get_by_role("status")).to_contain_text("Cancelled 1 job.")
            with pytest.raises(Error, match="Content Security Policy"):
                page.add_script_tag(content="alert(1)")


def test_live_update_keeps_a_traceback_open_or_closed(page: Page, app: App) -> None:
    page.clock.install()
    with mounted(app) as client:
        page.goto(f"{client.base_url}{POISON}")
        page.locator(".call-row > summary").click()
        expect(page.locator(".traceback pre")).to_be_hidden()
        Admin(app.journal).cancel("fulfil", "poison", actor="ben", reason="gave up")
        page.clock.run_for(3_000)

        expect(page.locator(".timeline")).to_contain_text("gave up")
        expect(page.locator(".timeline")).to_be_visible()
        expect(page.locator(".traceback pre")).to_be_hidden()


def test_slow_page_is_refreshed_less_often(page: Page, app: App) -> None:
    page.clock.install()
    with mounted(app) as client:
        page.goto(f"{client.base_url}jobs")
        # Count the requests, and hold each one until `respond` is called.
        page.evaluate("""() => {
            const send = fetch;
            window.requests = 0;
            window.fetch = async (url) => {
                requests += 1;
                await new Promise((resolve) => window.respond = resolve);
                return send(url);
            };
        }""")
        Admin(app.journal).retry("fulfil", "poison", actor="ben", reason="fixed")
        page.clock.run_for(13_000)
        page.evaluate("respond()")
        expect(page.locator("tr", has_text="poison")).to_contain_text("pending")

        page.clock.run_for(30_000)
        assert page.evaluate("requests") == 1
        page.clock.run_for(LONGEST_PAUSE_MS)
        assert page.evaluate("requests") == 2


def test_job_list_is_updated_until_a_row_is_checked(page: Page, app: App) -> None:
    page.clock.install()
    admin = Admin(app.journal)
    with mounted(app, allow_writes=True) as client:
        page.goto(f"{client.base_url}jobs")
        admin.retry("fulfil", "poison", actor="ben", reason="fixed")
        page.clock.run_for(3_000)
        expect(page.locator("tr", has_text="poison")).to_contain_text("pending")

        page.get_by_label("Select all").check()
        page.get_by_label("Reason").fill("obsolete")
        page.get_by_label("Reason").press("Enter")  # This must not choose the first button, which retries.
        app.recover()
        page.clock.fast_forward(LONGEST_PAUSE_MS)
        expect(page.locator(".stale")).to_be_visible()
        page.get_by_role("button", name="Cancel selected").click()

        expect(page.get_by_role("status")).to_contain_text("Cancelled 1 job. Skipped 1 job")
    assert {job.id: job.status for job in app.jobs()} == {"sent": "completed", "lost": "cancelled", "poison": "parked"}


def submit_selection(page: Page, button: str, choice: str | None = None) -> None:
    page.get_by_label("Select all").check()
    if choice:
        page.get_by_label(choice).check()
    page.get_by_label("Reason").fill("ticket 12")
    page.get_by_role("button", name=button).click()


@pytest.mark.parametrize(
    "page", [DESKTOP, DESKTOP | {"java_script_enabled": False}], indirect=True, ids=["js", "no-js"]
)
def test_outage_is_cleared_with_two_forms(page: Page, tmp_path: Path) -> None:
    posts = []
    page.on("request", lambda request: posts.append(request.url) if request.method == "POST" else None)
    with Outage(tmp_path, lost=range(24)) as outage, mounted(outage.app, allow_writes=True) as client:
        page.goto(f"{client.base_url}jobs")
        expect(page.locator("tbody tr").nth(14)).to_be_in_viewport(ratio=1)

        page.goto(str(client.base_url))
        expect(page.locator("#navigation .count")).to_have_text(["100 to review", "24 to review"])
        expect(page.locator("#attention .row")).to_contain_text([re.compile("100 jobs.*503", re.DOTALL), "24 calls"])
        page.get_by_role("link", name="Retry", exact=True).click()
        page.get_by_label("Reason").fill("the bank is back")
        page.get_by_role("button", name="Retry 100 jobs").click()
        page.get_by_role("link", name="Resolve", exact=True).click()
        expect(page.locator("tr", has_text="mail(invoice=7)")).to_contain_text("remind remind-7")
        submit_selection(page, "Resolve selected", choice="They did not happen: resend")

        expect(page.get_by_role("status")).to_contain_text("Resolved 24 effects.")
        outage.assert_cleared()
    assert len(posts) == 2


def test_incident_with_four_causes_is_cleared_one_cause_at_a_time(page: Page, tmp_path: Path) -> None:
    shop = Checkout(tmp_path)
    with contextlib.closing(shop.app), mounted(shop.app, allow_writes=True) as client:

        def open_group(cause: str, link: str) -> None:
            page.goto(str(client.base_url))
            page.locator("#attention .row", has_text=cause).get_by_role("link", name=link, exact=True).click()

        shop.cause_incident()
        open_group("connection refused", "Resolve")
        submit_selection(page, "Resolve selected", choice="They did not happen: resend")
        expect(page.get_by_role("status")).to_contain_text("Resolved 3 effects.")

        open_group("was interrupted", "Resolve")
        page.get_by_label("They happened").check()
        page.get_by_label("Result as JSON").fill("null")
        submit_selection(page, "Resolve selected")
        expect(page.get_by_role("status")).to_contain_text("Resolved 1 effect.")

        open_group("HTTP 401", "Send again")
        submit_selection(page, "Send selected again")
        expect(page.get_by_role("status")).to_contain_text("Resolved 20 effects.")

        open_group("HTTP 402", "Cancel")
        page.get_by_label("Reason").fill("declined")
        page.get_by_role("button", name="Cancel 2 jobs").click()
        expect(page.get_by_role("status")).to_contain_text("Cancelled 2 jobs.")
        shop.assert_cleared()


def test_unchecked_effect_is_left_out_of_a_resolution(page: Page, tmp_path: Path) -> None:
    with Outage(tmp_path, lost=[7]) as outage, mounted(outage.app, allow_writes=True) as client:
        page.goto(f"{client.base_url}effects")
        page.get_by_label("Select all").check()
        page.get_by_label("Select mail(invoice=7)").uncheck()
        expect(page.locator(".selected")).to_have_text("23 selected")
        page.get_by_label("They happened").check()
        page.get_by_label("Result as JSON").fill("null")
        page.get_by_label("Reason").fill("in the mail log")
        page.get_by_role("button", name="Resolve selected").click()

        expect(page.get_by_role("status")).to_contain_text("Resolved 23 effects.")
        expect(page.locator("td.call")).to_have_text(["mail(invoice=7)"])


@pytest.mark.parametrize("page", [DESKTOP], indirect=True, ids=["desktop"])
def test_job_with_three_failed_attempts_fits_the_screen_and_shows_its_error_once(page: Page) -> None:
    clock = ManualClock()
    app = App(":memory:", clock=clock)

    @app.effect
    def reserve(invoice: int) -> None:
        clock.advance(1)

    @app.effect(not_performed=ConnectionError, retry=Retry(3))
    def transfer(invoice: int) -> None:
        clock.advance(1)
        raise ConnectionError("503 Service Unavailable")

    @app.handler(labels=lambda order: {"customer": order["customer"]})
    def pay(order: dict[str, Any]) -> None:
        reserve(order["invoice"])
        transfer(order["invoice"])

    with contextlib.closing(app), mounted(app, allow_writes=True) as client:
        job = pay.submit({"invoice": 7, "customer": "ann", "cents": 900}, id="pay-7")
        while job.info().status != "parked":
            app.recover()
            clock.advance(5)
        page.goto(f"{client.base_url}job?handler=pay&id=pay-7")

        assert page.evaluate("document.documentElement.scrollHeight") == 900
        expect(page.locator(".call-row .label")).to_have_text(
            ["pay history", "reserve(invoice=7)", "transfer(invoice=7)"]
        )
        expect(page.locator(".bar .failed")).to_have_count(3)
        for row in page.locator(".call-row > summary .bar").all():
            row.click()
        text = page.locator("main").inner_text()
        assert (text.count("503 Service Unavailable"), "Attempt 3 failed" in text) == (1, True)


def test_missing_mirror_is_shown_and_refuses_actions_until_it_returns(page: Page, app: App, tmp_path: Path) -> None:
    mirror = Volume(tmp_path / "mirror")
    notice = page.locator(".notice", has_text="The mirror needs attention")
    with app.override(tmp_path / "journal", mirror=mirror.path), mounted(app, allow_writes=True) as client:
        page.goto(str(client.base_url))
        expect(notice).to_have_count(0)

        mirror.unmount()
        page.reload()
        expect(notice).to_contain_text(str(mirror.path))
        assert {client.get(path).status_code for path in PAGES} == {200}
        page.goto(f"{client.base_url}pause?kind=effect&name=mail")
        page.get_by_label("Reason").fill("maintenance")
        page.get_by_role("button", name="Pause", exact=True).click()
        expect(page.get_by_role("alert")).to_contain_text(str(mirror.path))

        mirror.mount()
        page.get_by_role("button", name="Pause", exact=True).click()
        expect(page.get_by_role("status")).to_contain_text("Paused")
        page.goto(str(client.base_url))
        expect(notice).to_have_count(0)
