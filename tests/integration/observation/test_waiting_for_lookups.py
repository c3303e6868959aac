"""An effect whose consumer will look it up needs no operator for an hour."""

from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry
from starlette.testclient import TestClient

import journal
from journal import Committed, Intent, Journal, Retry, RetryAfter
from journal._ops.reports import overview
from journal._ops.reports.headline import headline
from journal._ops.reports.waiting import unsettled_effects
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from journal.ui import create_app
from tests.support.cli import run, run_json
from tests.support.stubs import Stub
from tests.support.threads import wait_until

HOUR = 3_600
BY: dict[str, Any] = {"actor": "ann", "reason": "test"}
PATIENT = Retry(stuck_after=1_000_000, initial=0.01, maximum=0.05)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock(datetime.now(UTC))


@pytest.fixture(params=["lmdb", "postgres"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path if request.param == "lmdb" else request.getfixturevalue("postgres_url")


@pytest.fixture
def j(location: Any, clock: ManualClock) -> Iterator[Journal]:
    with journal.open(location, create=True, clock=clock, grace=0) as opened:
        opened.append("orders", "ann", op_id="order")
        yield opened


def charges(lookup_error: Exception | None = None) -> Callable[[Committed], list[Intent]]:
    lookup = Stub(lookup_error or ConnectionError("lookup is down"))
    return lambda _: [Intent("charge", Stub(TimeoutError("no answer")), reconcile=lookup)]


def listed(j: Journal) -> list[Any]:
    """Return the keys that an operator is asked to resolve, after checking that all reports agree."""
    admin = j.admin
    keys = [each.record.key for each in admin.attention()]
    registry = CollectorRegistry()
    registry.register(JournalCollector(j))
    assert admin.status().uncertain == len(keys)
    assert registry.get_sample_value("journal_effects_to_check", {"path": j.path}) == len(keys)
    effect = admin.describe_effect("charge")
    assert effect is not None
    assert effect.is_waiting == (not keys)
    return keys


def wait_for_error(j: Journal, text: str) -> None:
    wait_until(lambda: any(text in str(each.error) for each in j.admin.consumers()))


@pytest.mark.parametrize("concurrency", [1, 4])
@pytest.mark.parametrize("delay", ["many attempts", "throttled", "paused"])
def test_effect_is_listed_an_hour_after_its_attempt(
    j: Journal, clock: ManualClock, delay: str, concurrency: int
) -> None:
    intents = charges(RetryAfter(24 * HOUR) if delay == "throttled" else None)
    with j.consumer("shop", intents=intents, start="beginning", retry=PATIENT, concurrency=concurrency):
        wait_for_error(j, "lookup failed")
        if delay == "paused":
            j.admin.pause("shop", **BY)
        clock.advance(HOUR - 1)
        assert (listed(j), j.admin.status().needs_operator) == ([], False)

        clock.advance(1)
        assert (listed(j), j.admin.status().needs_operator) == (["charge"], True)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_idempotent_effect_that_has_given_up_is_listed_an_hour_after_its_attempt(
    j: Journal, clock: ManualClock, concurrency: int
) -> None:
    charge = Intent(
        "charge",
        Stub(TimeoutError("no answer")),
        reconcile=Stub(RetryAfter(24 * HOUR)),
        idempotent="forever",
        give_up_if=Stub(False, True),
    )
    with j.consumer("shop", intents=lambda _: [charge], start="beginning", retry=PATIENT, concurrency=concurrency):
        wait_for_error(j, "lookup failed")
        clock.advance(HOUR - 1)
        assert not j.admin.status().needs_operator

        clock.advance(1)
        assert (listed(j), j.admin.status().needs_operator) == (["charge"], True)


@pytest.mark.parametrize("concurrency", [1, 4])
def test_idempotent_effect_that_will_be_repeated_is_not_listed(
    j: Journal, clock: ManualClock, concurrency: int
) -> None:
    charge = Intent("charge", Stub(TimeoutError("no answer"), RetryAfter(24 * HOUR)), idempotent="forever")
    with j.consumer("shop", intents=lambda _: [charge], start="beginning", retry=PATIENT, concurrency=concurrency):
        wait_for_error(j, "asked to retry")
        clock.advance(20 * HOUR)

        assert j.admin.attention() == []


@pytest.mark.parametrize("concurrency", [1, 4])
def test_stuck_consumer_names_the_error_and_its_effect_keeps_waiting(j: Journal, concurrency: int) -> None:
    retry = Retry(stuck_after=3, initial=0.01, maximum=0.05)
    with j.consumer("shop", intents=charges(), start="beginning", retry=retry, concurrency=concurrency):
        wait_until(lambda: j.admin.status().needs_operator)

        assert listed(j) == []
        assert headline(j.admin.status()) == (
            "Action required: 1 stuck consumer. "
            "'shop': Its lookup failed (ConnectionError: lookup is down) after: TimeoutError: no answer."
        )


@pytest.mark.parametrize("ending", ["parked", "deleted", "orphaned"])
def test_effect_is_listed_at_once_if_its_consumer_will_not_look_it_up(j: Journal, ending: str) -> None:
    stopped = j.recover("shop", intents=charges()).stopped
    assert stopped is not None
    assert listed(j) == []

    if ending == "parked":
        j.admin.park_event("shop", stopped.position, force=True, **BY)
    elif ending == "deleted":
        j.admin.move_cursor("shop", None, actor="ann", reason="retired", force=True)
    else:
        j.recover("shop", intents=lambda _: [])

    assert listed(j) == ["charge"]


def test_effect_without_a_lookup_is_listed_at_the_first_retry(j: Journal) -> None:
    charge = Intent("charge", Stub(TimeoutError()), idempotent=False)
    with j.consumer("shop", intents=lambda _: [charge], start="beginning", retry=PATIENT):
        wait_until(lambda: j.admin.status().uncertain)

        assert listed(j) == ["charge"]


def test_effect_that_is_found_while_the_status_is_read_is_not_listed(
    j: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    j.recover("shop", intents=charges())

    def read_and_let_the_consumer_finish(*arguments: Any) -> Any:
        unsettled = unsettled_effects(*arguments)
        found = Intent("charge", Stub(TimeoutError()), reconcile=Stub("ch_1"))
        assert j.recover("shop", intents=lambda _: [found]).stopped is None
        return unsettled

    monkeypatch.setattr(overview, "unsettled_effects", read_and_let_the_consumer_finish)

    assert not j.admin.status().needs_operator


def test_consumer_keeps_its_error_during_the_retry_after_a_lookup(j: Journal) -> None:
    def read_error() -> str | None:
        return j.admin.consumers()[0].error

    j.recover("shop", intents=charges())
    retry = Intent("charge", read_error, reconcile=Stub(journal.NotPerformed("no such charge")))
    j.recover("shop", intents=lambda _: [retry])

    assert j.result("charge") == "TimeoutError: no answer"


def test_cursor_is_no_longer_stuck_once_its_effect_has_succeeded(j: Journal, clock: ManualClock) -> None:
    j.recover("shop", intents=charges())
    clock.advance(timedelta(minutes=10))
    j.recover("shop", intents=charges())
    assert j.admin.status().needs_operator

    found = Intent("charge", Stub(TimeoutError()), reconcile=Stub("ch_1"))
    receipt = Intent("receipt", lambda: j.admin.status().needs_operator)
    j.recover("shop", intents=lambda _: [found, receipt])

    assert j.result("receipt") is False


def test_direct_call_is_listed_at_once(j: Journal) -> None:
    with pytest.raises(journal.EffectUnresolvedError):
        j.effect("charge", run=Stub(TimeoutError()), reconcile=Stub(ConnectionError()))

    assert listed(j) == ["charge"]


def test_commands_and_pages_do_not_ask_to_resolve_a_waiting_effect(j: Journal, location: Any) -> None:
    j.recover("shop", intents=charges())
    with TestClient(create_app(j, authorize=lambda _: "ann", allow_writes=True), base_url="http://localhost") as site:
        front_page = site.get("/").text
        page = site.get("/effect", params={"key": '"charge"'}).text
    j.close()

    assert "No action required: 1 delayed consumer." in front_page
    assert "Resolve" not in front_page
    assert "waiting-for-lookup" in page
    assert page.index("<summary>Resolve it without waiting") < page.index("Record outcome")
    for options in ((), ("--full",)):
        result = run("status", location, *options)
        assert (result.exit_code, "journal resolve" in result.stdout) == (0, False)
        (status,) = run_json("status", location, *options)
        assert (status["needs_operator"], status["uncertain"]) == (False, 0)
    shown = run("show", location, "charge").stdout
    assert "waiting-for-lookup" in shown
    assert "journal resolve" not in shown
