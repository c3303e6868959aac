"""What the status, the pages and the metrics tell an operator about failures, and before a dismissal."""

import html
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal._base.support.times import to_datetime
from journal._engine.consumers.progress import deferred
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.cli import printed_command, run, run_json
from tests.support.stubs import Stub
from tests.support.tenants import BY, Tenants
from tests.support.threads import BackgroundCall, BlockingStub

ROOT = Path(__file__).resolve().parents[3]


class DeclinedError(Exception):
    pass


@pytest.fixture(params=["lmdb", "postgres"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path if request.param == "lmdb" else request.getfixturevalue("postgres_url")


@pytest.fixture
def j(location: Any) -> Iterator[Journal]:
    with journal.open(location, create=True) as opened:
        yield opened


def page(j: Journal, path: str = "", **query: str) -> str:
    with mounted(j, allow_writes=True) as client:
        response = client.get(path, params=query)
    assert response.status_code == 200
    return html.unescape(response.text)


def metric(j: Journal, name: str, **labels: str) -> float | None:
    registry = CollectorRegistry()
    registry.register(JournalCollector(j))
    return registry.get_sample_value(name, {"path": j.path, **labels})


def charge(j: Journal, outcomes: list[str], *, is_handled: bool = False) -> None:
    """Charge for an order for each outcome, which is "cancelled" or the text of a permanent error."""

    def intents(event: Committed) -> Iterator[Intent]:
        yield Intent(
            event.effect_key("charge"),
            Stub(DeclinedError(event.data)),
            idempotent=False,
            permanent=DeclinedError,
            give_up_if=lambda: event.data == "cancelled",
            on_permanent_failure=(lambda _: []) if is_handled else None,
        )

    for outcome in outcomes:
        j.append("orders", outcome, op_id=f"order-{j.head()}")
    j.recover("checkout", intents=intents)


@pytest.mark.parametrize("is_handled", [False, True], ids=["unhandled", "handled"])
def test_alarm_shows_the_latest_error_despite_cancellations(j: Journal, location: Any, *, is_handled: bool) -> None:
    charge(j, [*["no funds", "cancelled"] * 9, "key expired", "cancelled"], is_handled=is_handled)

    assert j.admin.status().latest_errors == {"charge": "DeclinedError: key expired"}
    assert "<dt>Error</dt> <dd><code><bdi>DeclinedError: key expired" in page(j)
    j.close()
    assert (
        "'charge' failed ten times in a row\n  Error:    DeclinedError: key expired\n" in run("status", location).stdout
    )
    assert run_json("status", location)[0]["latest_errors"] == {"charge": "DeclinedError: key expired"}


@pytest.mark.parametrize("is_handled", [False, True], ids=["unhandled", "handled"])
def test_cancellations_are_only_a_warning(j: Journal, location: Any, *, is_handled: bool) -> None:
    charge(j, ["cancelled"] * 30, is_handled=is_handled)

    overview = page(j)
    j.close()
    for shown in (overview, run("status", location).stdout):
        assert "No action required: 'charge' was unwanted ten times in a row." in shown
        assert "API key" not in shown


def decline_after_a_timeout(j: Journal, *, is_named: bool) -> None:
    pay = Stub(TimeoutError(), DeclinedError("insufficient funds"))
    intents = Stub([Intent("charge", pay, idempotent="forever", permanent=DeclinedError, on_uncertain="continue")])
    cursor = "checkout" if is_named else 0
    j.append("orders", {}, op_id="order-1")
    assert j.recover(cursor, intents=intents).stopped
    assert j.recover(cursor, intents=intents).failed_permanently == 1


@pytest.mark.parametrize("has_happened", [False, True], ids=["not-paid", "paid"])
@pytest.mark.parametrize("is_named", [True, False], ids=["consumer", "unnamed"])
def test_failure_in_doubt_is_a_warning_until_its_printed_command_has_run(
    j: Journal, location: Any, *, is_named: bool, has_happened: bool
) -> None:
    decline_after_a_timeout(j, is_named=is_named)

    assert metric(j, "journal_effects_failed_in_doubt") == 1
    assert "1 failed effect may have happened." in page(j)
    j.close()
    status = run("status", location)
    assert status.exit_code == 0
    assert " 1 failed effect may have happened." in status.stdout.splitlines()[0]
    assert run_json("status", location)[0]["failed_in_doubt"] == ["charge"]

    _, _, advice = status.stdout.partition(" in orders happened" if has_happened else "If it didn't happen")
    name, _, *arguments = printed_command(advice, "(resolve|dismiss)")
    assert run(name, location, *arguments).exit_code == 0
    assert "may have happened" not in run("status", location).stdout.splitlines()[0]
    assert run_json("status", location)[0]["failed_in_doubt"] == []


def test_failure_in_doubt_is_listed_once(j: Journal, location: Any) -> None:
    decline_after_a_timeout(j, is_named=True)

    assert metric(j, "journal_consumer_permanent_failures", cursor="checkout") == 0
    assert "No action required: 1 failed effect may have happened." in page(j)
    assert "Permanent failures" not in page(j)
    assert "failed-permanently-in-doubt" in page(j, "consumer", name="checkout")
    j.close()
    assert run("status", location).stdout.count("Effect:") == 1


def test_certain_failure_is_not_in_doubt(j: Journal) -> None:
    charge(j, ["no funds"])

    assert metric(j, "journal_effects_failed_in_doubt") == 0
    assert "No action required: 1 permanent failure." in page(j)


def test_preview_of_a_dismissal_lists_the_types_of_its_events(j: Journal, location: Any) -> None:
    events = [{"type": "Resized"}, {"type": "Resized"}, {"type": "TornDown"}, {}, {"type": "\x1b[2J"}]
    j.append_all("vm-49", [(str(number), event) for number, event in enumerate(events)])
    j.append("vm-50", {"type": "Created"}, op_id="other")
    j.recover("machines", intents=lambda _: [Intent("resize", Stub(NotPerformed("503")), idempotent=False)])
    listed = r'Event types: Resized (2), TornDown (1), no type (1), "\u001b[2J" (1).'

    preview = j.admin.dismiss_stream("machines", "vm-49", dry_run=True, **BY)

    assert preview.types == {"Resized": 2, "TornDown": 1, "": 1, "\x1b[2J": 1}
    assert listed in page(j, "repair", name="machines", stream="vm-49", action="dismiss-stream")
    j.admin.dismiss_stream("machines", "vm-49", **BY)
    assert listed in page(j, "repair", name="machines", stream="vm-49", action="resend-stream")
    j.close()
    assert listed in run("retry", location, "machines", "--stream", "vm-49", "--resend", "--dry-run").stdout


def test_error_of_several_lines_is_shown_on_one(j: Journal, location: Any) -> None:
    charge(j, ["402\r\n\tSee the docs \x1b[2J"] * 10)
    key = '["orders",1,"order-0","charge"]'

    shown = [page(j), page(j, "effect", key=key), page(j, "effects", failed="1"), page(j, "consumer", name="checkout")]
    shown = [re.sub(r"<(pre|script).*?</\1>", "", text, flags=re.DOTALL) for text in shown]  # The event is JSON.
    j.close()
    shown += [run("status", location).stdout]
    shown += [line for line in run("show", location, key).stdout.splitlines() if "DeclinedError" in line]

    for text in shown:
        assert r"402 See the docs \u001b[2J" in text
        assert r"DeclinedError: 402\r" not in text
        assert "\x1b" not in text


def test_effect_of_a_host_whose_clock_is_ahead_has_not_started_in_the_future(postgres_url: str) -> None:
    clock = ManualClock()
    send = BlockingStub()
    with (
        journal.open(postgres_url, create=True, clock=clock) as j,
        journal.open(postgres_url, clock=ManualClock(to_datetime(clock()))) as ui,
    ):
        clock.advance(4)
        call = BackgroundCall(lambda: j.effect("mail", run=send))
        send.wait_until_entered()
        try:
            assert re.search(r"which started\s+<time[^>]*>just now<", page(ui))
        finally:
            send.open()
            call.result()


def test_status_counts_an_event_for_each_blocked_stream_while_they_heal(
    j: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    tenants = Tenants(j)
    tenants.fail("ann", "bob")
    tenants.append("ann-1", "bob-1")
    read_positions = deferred.read_positions

    def heal_first(*arguments: Any) -> Any:
        monkeypatch.undo()
        del tenants.errors["bob"]
        tenants.admin.retry_consumer("hooks", position=tenants.at["bob-1"], **BY)
        tenants.wait_for(blocked=1)
        return read_positions(*arguments)

    with tenants.running():
        tenants.wait_for(blocked=2)
        monkeypatch.setattr(deferred, "read_positions", heal_first)
        status = tenants.status()

    assert (status.blocked_groups, status.deferred_events) == (2, 2)


def test_ticket_rules_leave_out_what_already_pages() -> None:
    guide = (ROOT / "docs/operate/monitor.md").read_text(encoding="utf-8")
    _, _, tickets = guide.partition("name: journal-ticket")

    watched = set(re.findall(r"expr: .*?(journal_\w+)", tickets))

    assert not watched & {"journal_consumer_stuck", "journal_known_duplicates", "journal_missing_effects"}
    assert "> 86400 unless on (path, cursor) journal_consumer_stuck" in " ".join(tickets.split())
