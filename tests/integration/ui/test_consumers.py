"""An operator unblocks consumers in the web interface."""

import contextlib
import json
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Page, expect
from prometheus_client import CollectorRegistry

import journal
from journal._engine.consumers.repairs import cursor_actions
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.integration.ui.support import HOSTILE, apply, mounted, remedy, remedy_request
from tests.support.exports import Exports
from tests.support.payouts import Payouts
from tests.support.races import Races
from tests.support.receipts import Receipts, recorded, status_of, wait_until_current, wait_until_stuck
from tests.support.stubs import Stub
from tests.support.tenants import DAY, EAGER, ExpiredError, Tenants
from tests.support.threads import wait_until

SHIPPED = {"mail ann": "accepted", "ship ann": "accepted"}


@contextlib.contextmanager
def stuck_consumer(page: Page, j: journal.Journal) -> Iterator[None]:
    """Go from the overview to the page of the stuck consumer."""
    with mounted(j, allow_writes=True) as client:
        page.goto(str(client.base_url))
        page.locator(".problem h2").get_by_role("link", name="receipts").first.click()
        expect(page.locator("#heading .badge")).to_have_text("stuck")
        yield


def submit(page: Page, button: str, confirmation: str) -> None:
    form = page.locator("form", has=page.get_by_role("button", name=button))
    form.get_by_label("Reason").fill("ticket 47")
    form.get_by_role("button").click()
    expect(page.get_by_role("status")).to_contain_text(confirmation)


@pytest.mark.needs("chromium")
def test_refused_address_is_parked_and_runs_once_it_is_fixed(page: Page, tmp_path: Path) -> None:
    receipts = Receipts(tmp_path)
    receipts.order("gone", "ann")
    with receipts.running() as j, stuck_consumer(page, j):
        expect(page.locator("#problems")).to_contain_text("550 no such mailbox")
        apply(page, "park_event", "was parked")
        expect(page.locator("#history")).to_contain_text("ana: ticket 47")
        wait_until_current(j)
        assert recorded(j) == SHIPPED | {"mail gone": "failed"}

        receipts.refused.clear()
        apply(page, "retry_consumer", "will try again")
        wait_until(lambda: not status_of(j).parked)
    assert receipts.done == [*SHIPPED, "mail gone", "ship gone"]


@pytest.mark.needs("chromium")
def test_event_that_ends_the_process_is_parked(page: Page, tmp_path: Path) -> None:
    Exports(tmp_path).exit_in_process(4)
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        page.goto(str(client.base_url))
        page.locator(".problem h2").get_by_role("link", name="exports").first.click()
        expect(page.locator("#problems")).to_contain_text("what ends the process")
        apply(page, "park_event", "was parked")
        assert [each.op_id for each in status_of(j).parked] == ["huge"]


@pytest.mark.needs("chromium")
def test_delay_of_recover_is_shown_and_ended(page: Page, tmp_path: Path) -> None:
    mail = journal.Intent("mail", Stub(journal.RetryAfter(3600), None), idempotent=False)
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        j.append("orders", 1, op_id="1")
        j.recover("receipts", intents=lambda _: [mail])
        page.goto(str(client.base_url.join("consumer?name=receipts")))
        expect(page.locator("#problems")).to_contain_text("Next try")
        expect(page.locator("#heading .badge")).to_have_text("delayed")
        apply(page, "retry_consumer", "will try again")
        assert j.recover("receipts", intents=lambda _: [mail]).ran == 1


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("store", ["lmdb", "postgres"])
def test_declined_payout_is_paid_once(page: Page, tmp_path: Path, request: pytest.FixtureRequest, store: str) -> None:
    location = tmp_path if store == "lmdb" else request.getfixturevalue("postgres_url")
    with journal.open(location, create=True) as j, mounted(j, allow_writes=True) as client:
        payouts = Payouts(j)
        payouts.refuse("ann")
        payouts.closed.clear()

        page.goto(f"{client.base_url}consumers")
        page.get_by_role("link", name="payouts").click()
        page.locator(".card", has_text="1 permanent failure").get_by_role("link", name="pay").click()
        page.get_by_label("It did not happen: record only").check()
        submit(page, "Record outcome", "not performed")
        expect(page.locator("#heading")).to_contain_text("the same idempotency key")
        assert payouts.recover() == []

        page.get_by_role("link", name="run the parked event").click()
        apply(page, "retry_consumer", "will try again")
        assert payouts.recover() == ["pay ann", "mail ann"]
        assert payouts.recover() == []
        expect(page.locator("#permanent-failures, .problem")).to_have_count(0)


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("store", ["lmdb", "postgres"])
def test_permanent_failures_are_dismissed_and_resent_alone_and_as_a_group(
    page: Page, tmp_path: Path, request: pytest.FixtureRequest, store: str
) -> None:
    location = tmp_path if store == "lmdb" else request.getfixturevalue("postgres_url")
    with journal.open(location, create=True) as j, mounted(j, allow_writes=True) as client:
        payouts = Payouts(j)
        for seller in ("s4", "s3", "s2", "s1"):
            payouts.refuse(seller)
        payouts.closed.clear()

        page.goto(str(client.base_url))
        page.locator(".problem", has_text="Permanent failures (4").get_by_role("link", name="payouts").click()
        page.locator("#permanent-failures").get_by_role("link", name="s1").click()
        submit(page, "Dismiss event", "was dismissed")

        page.locator("#permanent-failures").get_by_role("link", name="s2").click()
        page.get_by_label("It did not happen: resend").check()
        submit(page, "Record outcome", "queued")
        assert payouts.recover() == ["pay s2", "mail s2"]

        page.goto(f"{client.base_url}consumers")
        page.locator(".row", has_text="Permanent failures (2").get_by_role("link", name="payouts").click()
        page.get_by_role("link", name="Resend the effects with this cause").click()
        page.get_by_role("checkbox").first.check()
        submit(page, "Send selected again", "2 effects")
        assert payouts.recover() == ["pay s4", "mail s4", "pay s3", "mail s3"]
        assert payouts.recover() == []
        assert "permanent failure" not in client.get("").text


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("resend", [False, True], ids=["no-retry", "failed-retry"])
def test_unfinished_repair_needs_an_operator_until_it_is_dismissed(page: Page, tmp_path: Path, resend: bool) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        registry = CollectorRegistry()
        registry.register(JournalCollector(j))
        payouts = Payouts(j)
        key = payouts.refuse("ann").effect_key("pay")
        j.admin.resolve(key, journal.NotPerformed("closed"), resend=resend, actor="bob", reason="reopened")
        payouts.recover()
        assert registry.get_sample_value("journal_needs_operator", {"path": j.path}) == 1

        page.goto(str(client.base_url))
        expect(page.get_by_role("main")).not_to_contain_text("No action required.")
        expect(page.locator("#navigation .count")).to_have_text("1 to review")
        expect(page.locator("#problems")).to_contain_text("Action required")
        apply(page, "dismiss_event", "was dismissed")

        assert "No action required." in client.get("").text
        assert registry.get_sample_value("journal_needs_operator", {"path": j.path}) == 0
        assert (
            registry.get_sample_value("journal_consumer_permanent_failures", {"path": j.path, "cursor": "payouts"}) == 0
        )


def test_old_page_neither_dismisses_a_resolved_event_nor_runs_a_dismissed_one(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        payouts = Payouts(j)
        payouts.refuse("ann")
        payouts.closed.clear()
        (refused,) = j.effects(phase="failed")
        j.admin.resolve(refused.key, journal.NotPerformed("closed"), actor="bob", reason="reopened")

        form = {"action": "dismiss", "position": refused.position, "reason": "paid by hand"}
        assert client.post("dismiss", params={"key": json.dumps(refused.key)}, data=form).status_code == 409

        dismissal, retry = (remedy_request(client, "", command) for command in ("^journal dismiss", "^journal retry"))
        assert [client.post(**form).status_code for form in (dismissal, retry)] == [303, 409]
        assert "Its event was dismissed" in client.get("effect", params={"key": json.dumps(refused.key)}).text
        assert payouts.recover() == []


def test_retry_does_not_revive_an_event_that_is_dismissed_just_before_its_commit(tmp_path: Path, races: Races) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        payouts = Payouts(j)
        event = payouts.refuse("ann")
        payouts.closed.clear()
        admin = j.admin
        admin.resolve(event.effect_key("pay"), journal.NotPerformed("closed"), actor="bob", reason="reopened")
        retry = remedy_request(client, "", "^journal retry")
        by = {"actor": "eve", "reason": "paid by hand"}
        races.before(cursor_actions, "commit", lambda: admin.dismiss_event("payouts", event.position, **by))

        assert client.post(**retry).status_code == 409
        assert payouts.recover() == []


@pytest.mark.needs("chromium")
def test_event_that_cannot_be_decoded_is_parked(page: Page, tmp_path: Path) -> None:
    receipts = Receipts(tmp_path)
    receipts.order(7, "ann")
    with receipts.running() as j, stuck_consumer(page, j):
        apply(page, "park_event", "was parked")
        page.locator("#problems").get_by_role("link", name="order-7").click()
        expect(page.locator(".payload")).to_have_text("7")
        wait_until_current(j)
        assert (recorded(j), receipts.done, j.admin.status().needs_operator) == (SHIPPED, [*SHIPPED], False)


@pytest.mark.needs("chromium")
def test_hung_effect_names_its_process_and_is_resolved_after_a_restart(page: Page, tmp_path: Path) -> None:
    receipts = Receipts(tmp_path)
    receipts.order("ann")
    with receipts.hanging() as pid, journal.open(tmp_path, create=True) as j, stuck_consumer(page, j):
        expect(page.locator("#process")).to_contain_text(f":{pid}")
        expect(remedy(page, "park_event")).to_have_count(0)
    with receipts.running() as j, stuck_consumer(page, j):
        wait_until_stuck(j, "uncertain")
        page.get_by_role("link", name="mail").first.click()
        expect(page.locator("#actions")).to_contain_text("the later effects of its event can run")
        page.get_by_label("It did not happen").check()
        submit(page, "Record outcome", "not performed")
        wait_until_current(j)
        assert (recorded(j), receipts.done, j.admin.status().needs_operator) == (SHIPPED, [*SHIPPED], False)


@pytest.mark.needs("chromium")
def test_abandoned_cursor_with_a_hostile_name_is_moved_and_deleted_on_a_phone(page: Page, tmp_path: Path) -> None:
    Receipts(tmp_path, f"receipts\n{HOSTILE}").abandon()
    page.set_viewport_size({"width": 360, "height": 740})
    with journal.open(tmp_path, create=True) as j, stuck_consumer(page, j):
        assert (page.evaluate("document.documentElement.scrollWidth"), page.locator("[data-evil]").count()) == (360, 0)
        page.get_by_label("Continue after").fill("end")
        page.get_by_role("button", name="Preview the move").click()
        expect(page.get_by_role("main")).to_contain_text("leaves 1 event")
        assert (page.evaluate("document.documentElement.scrollWidth"), page.locator("[data-evil]").count()) == (360, 0)
        j.append("orders", "bob", op_id="after the preview")
        submit(page, "Move the cursor", "was moved")
        assert status_of(j).op_id == "after the preview"

        page.get_by_role("link", name="Delete the cursor").click()
        submit(page, "Delete the cursor", "was deleted")
        assert (j.admin.status().cursors, recorded(j)) == ([], {})


@pytest.mark.needs("chromium")
def test_cursor_of_recover_offers_a_park_and_promises_no_retry(page: Page, tmp_path: Path) -> None:
    receipts = Receipts(tmp_path)
    receipts.order(7, "ann")
    with pytest.raises(journal.JournalError):
        receipts.recover()
    with journal.open(tmp_path, create=True) as j, stuck_consumer(page, j):
        expect(page.locator("#process")).to_have_text("Any that calls recover()")
        expect(remedy(page, "retry_consumer")).to_have_count(0)
        apply(page, "park_event", "was parked")
        apply(page, "retry_consumer", "will try again")
        expect(page.locator("#problems")).to_contain_text("An event is queued to run again")
    receipts.recover()
    assert receipts.done == [*SHIPPED]


def test_forms_refuse_another_origin_a_missing_reason_and_a_second_submission(tmp_path: Path) -> None:
    receipts = Receipts(tmp_path)
    receipts.order("gone", "ann")
    with receipts.running() as j:
        wait_until_stuck(j, "failed")
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:

        def check(url: httpx.URL | str, data: dict[str, object]) -> None:
            assert client.post(url, data=data, headers={"Origin": "https://evil.example"}).status_code == 403
            assert client.post(url, data=data | {"reason": ""}).status_code == 400
            assert [client.post(url, data=data).status_code for _ in range(2)] == [303, 409]

        check(**remedy_request(client, "", "^journal park"))
        check(**remedy_request(client, "", "^journal retry"))
        check("cursor?name=receipts&to=2", {"action": "move", "position": 1, "reason": "ticket 47"})

        assert [each.action for each in status_of(j).actions] == ["park", "retry", "move"]
        assert "has a new key runs for every event" in client.get("cursor?name=receipts&to=0").text
        assert client.get("consumer?name=other").status_code == 404


def test_stuck_consumer_that_retries_by_itself_shows_its_next_attempt(tmp_path: Path) -> None:
    noon = int(datetime(2030, 1, 1, 12, tzinfo=UTC).timestamp()) * 10**9
    retry = journal.Retry(stuck_after=1, initial=600, maximum=600, jitter=False)
    mail = journal.Intent("mail", Stub(journal.NotPerformed("down")), idempotent=False)
    with journal.open(tmp_path, create=True, clock=lambda: noon) as j, mounted(j) as client:
        j.append("orders", 1, op_id="1")
        with j.consumer("receipts", intents=lambda _: [mail], start="beginning", retry=retry):
            wait_until_stuck(j, "failed")
            running = client.get("").text
        stopped = client.get("").text

    assert "tries the effect again by itself." in running
    assert "Next try" in running
    assert "until you act" not in running
    assert "Next try" not in stopped


def test_page_promises_no_repeat_if_the_event_is_gone(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        j.store.compact("sales", Payouts(j).refuse("ann").position, past_failures=True)
        (refused,) = j.effects(phase="failed")

        text = client.get("effect", params={"key": json.dumps(refused.key)}).text

    assert "will never run" in text
    assert "runs again" not in text
    assert "you can let the effect run again" not in text


def test_waiting_retries_name_the_failed_one(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        ann = Payouts(j).fail_retries("ann", "bob", "cy")

        text = client.get("consumer", params={"name": "payouts"}).text

        assert text.count(f"It is blocked by the failed retry at position {ann.position}.") == 2
        assert "2 later events" in text


@pytest.mark.needs("chromium")
def test_overview_reports_a_run_of_permanent_failures_and_an_old_park(page: Page, tmp_path: Path) -> None:
    def intents(event: journal.Committed) -> list[journal.Intent]:
        refuse = Stub(PermissionError("403"))
        return [journal.Intent(event.effect_key("mail"), refuse, idempotent=False, permanent=(PermissionError,))]

    clock = ManualClock()
    with journal.open(tmp_path, create=True, clock=clock) as j, mounted(j) as client:
        j.append_all("orders", [(str(number), number) for number in range(10)])
        j.recover("receipts", intents=intents)
        event = j.append("orders", 10, op_id="10")
        j.admin.park_event("receipts", event.position, actor="ana", reason="later", force=True)
        clock.advance(7 * 86_400)

        page.goto(str(client.base_url))
        expect(page.get_by_role("main")).to_contain_text("'mail' failed ten times in a row")
        expect(page.get_by_role("main")).not_to_contain_text("No action required.")
        page.locator(".stuck[data-reason=parked] h2").get_by_role("link").click()
        expect(page.locator("#history")).to_contain_text("ana: later")


@pytest.mark.needs("chromium")
def test_consumer_is_paused_and_resumed(page: Page, tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        tenants = Tenants(j)
        with tenants.running():
            tenants.check_flowing()
            page.goto(f"{client.base_url}consumer?name=hooks")
            page.get_by_role("link", name="Pause").click()
            submit(page, "Pause", "Paused")
            tenants.append("ann-1")

            expect(page.locator("main")).to_contain_text("Paused by ana")
            page.goto(f"{client.base_url}consumer?name=hooks")
            expect(page.locator("#heading .badge")).to_have_text("paused")
            assert "ann-1" not in tenants.sent
            page.get_by_role("link", name="Resume").click()
            submit(page, "Resume", "Resumed")
            wait_until(lambda: "ann-1" in tenants.sent)


@pytest.mark.needs("chromium")
def test_one_of_a_thousand_blocked_streams_is_resolved_and_another_is_resent(page: Page, tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        tenants = Tenants(j)
        tenants.block(998)
        tenants.lose_answers("ann")
        tenants.fail("bob")
        tenants.append("bob-1", "ann-1", "bob-2", "ann-2")
        with tenants.running(retry=EAGER):
            tenants.wait_for(blocked=1_000, deferred=1_002)
            page.goto(str(client.base_url))
            expect(page.get_by_role("main")).to_contain_text("1,000 streams, 1,002 events")

            page.goto(f"{client.base_url}streams?prefix=an")
            page.get_by_role("link", name="ann").click()
            expect(page.locator("#problems")).to_contain_text("1 later event")
            wait_until(lambda: tenants.status().reason == "uncertain", is_expensive=True)
            tenants.check_flowing()
            del tenants.errors["ann"]
            page.locator("#problems").get_by_role("link", name="post").click()
            page.locator("input[value=not-performed]").check()
            page.get_by_label("Reason").fill("not in the provider's log")
            page.locator("#actions button").click()
            expect(page.get_by_role("status")).to_contain_text("recorded as not performed")
            wait_until(lambda: "ann-2" in tenants.sent)

            tenants.postpone("bob")
            page.goto(f"{client.base_url}consumer?name=hooks")
            expect(page.locator(".waiting-events")).not_to_contain_text("bob")
            page.get_by_label("Stream", exact=True).fill("bob")
            page.get_by_role("button", name="Find the stream").click()
            expect(page.locator(".waiting-events")).to_contain_text("bob-1")
            page.get_by_role("link", name="Dismiss its waiting events").click()
            expect(page.locator("#preview")).to_contain_text("dismisses 2 events")
            submit(page, "Dismiss the waiting events", "Dismissed 2 events")
            tenants.wait_for(blocked=998)
            tenants.check_flowing()

            del tenants.errors["bob"]
            page.get_by_role("link", name="Resend its parked").click()
            submit(page, "Resend the events", "Queued 2 events")
            wait_until(lambda: "bob-2" in tenants.sent)
            tenants.check_flowing()

    assert (tenants.sent_to("ann"), tenants.sent_to("bob")) == (["ann-1", "ann-2"], ["bob-1", "bob-2"])


@pytest.mark.needs("chromium")
def test_cancelled_order_is_resent_only_if_the_operator_allows_it(page: Page, tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        tenants = Tenants(j)
        tenants.errors["ann-order"] = ExpiredError()
        tenants.append("ann-order")
        tenants.recover()
        tenants.errors.clear()
        page.goto(f"{client.base_url}repair?name=hooks&stream=ann&action=resend-stream")
        expect(page.get_by_label("Resend out of order")).to_have_count(0)

        tenants.append("ann-cancel")
        tenants.recover()
        page.get_by_label("Reason").fill("ticket 47")
        page.get_by_role("button", name="Resend the events").click()
        expect(page.locator(".form-error")).to_contain_text("Nothing was resent")
        tenants.recover()
        assert tenants.sent == ["ann-cancel"]

        page.reload()
        expect(page.locator("#preview")).to_contain_text("already handled 1 later event")
        page.get_by_label("Resend out of order").check()
        submit(page, "Resend the events", "Queued 1 event")
        tenants.recover()
        assert tenants.sent == ["ann-cancel", "ann-order"]


def test_forms_for_one_stream_leave_the_others_alone(tmp_path: Path) -> None:
    def post(path: str, stream: str | None, action: str, position: int, **form: str) -> int:
        form |= {"action": action, "position": str(position), "reason": "ticket"}
        query = {"name": "hooks", "stream": stream or ""}
        return client.post(path, params=query, data=form).status_code

    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        tenants = Tenants(j)
        tenants.errors |= dict.fromkeys(["ann", "bob", "cyd"], journal.RetryAfter(DAY)) | {HOSTILE: TimeoutError()}
        tenants.append("ann-1", "bob-1", "cyd-1", f"{HOSTILE}-1")
        with tenants.running():
            tenants.wait_for(blocked=4)
            tenants.errors.clear()
            for path in ("consumer", "repair"):
                response = client.get(path, params={"name": "hooks", "stream": HOSTILE, "action": "dismiss-stream"})
                assert (response.status_code, "<img" in response.text) == (200, False)

            retry = remedy_request(client, "consumer?name=hooks&stream=bob", "^journal retry")
            assert client.post(**retry).status_code == 303
            tenants.wait_for(blocked=3)
            assert post("repair", HOSTILE, "dismiss-stream", j.head()) == 409
            assert post("repair", HOSTILE, "dismiss-stream", tenants.at["cyd-1"], force="on") == 409
            assert post("repair", HOSTILE, "dismiss-stream", j.head(), force="on") == 303
            tenants.wait_for(blocked=2)
            assert tenants.sent == ["bob-1"]
            for stream in ("ann", "cyd"):
                client.post(**remedy_request(client, f"consumer?name=hooks&stream={stream}", "^journal retry"))
            tenants.catch_up()
    assert sorted(tenants.sent) == ["ann-1", "bob-1", "cyd-1"]


def test_overview_shows_a_hung_effect_that_has_no_consumer(tmp_path: Path) -> None:
    def hang() -> None:
        clock.advance(DAY)
        pages.append(client.get("").text)

    clock = ManualClock()
    pages: list[str] = []
    with journal.open(tmp_path, create=True, clock=clock) as j, mounted(j) as client:
        j.effect("charge", run=hang)
        pages.append(client.get("").text)

    assert ["is hung" in text for text in pages] == [True, False]


def test_forecast_names_a_failed_retry_only_for_its_own_stream(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j, mounted(j, allow_writes=True) as client:
        tenants = Tenants(j)
        tenants.errors |= {"ann": ExpiredError(), "bob": ExpiredError()}
        tenants.append("ann-1", "bob-1", "ann-2")
        tenants.recover()
        tenants.fail("ann")
        j.admin.resend_stream("hooks", "ann", through=tenants.at["ann-1"], actor="eve", reason="fixed")
        tenants.recover()
        with tenants.running():
            tenants.wait_for(blocked=1)

        keys = [json.dumps([op_id[:3], 1, op_id, "post"]) for op_id in ("bob-1", "ann-2")]
        pages = [client.get("effect", params={"key": key}).text for key in keys]

    assert ["once the failed retry" in text for text in pages] == [False, True]
