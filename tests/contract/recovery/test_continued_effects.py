"""Which uncertain effects are only a warning, and when they need an operator after all."""

import contextlib
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Retry
from journal.admin import Status
from tests.support.async_adapter import blocking
from tests.support.stubs import Clock, Stub

DAY = 86_400 * 10**9
BY: dict[str, Any] = {"actor": "ann", "reason": "checked"}


class Shutdown(BaseException):
    """Ends a call as `SystemExit` would, but spares the test's event loop."""


def texts(event: Committed) -> list[Intent]:
    send = Stub(TimeoutError("no answer") if event.data == "lost" else None)
    return [Intent(event.effect_key("text"), send, idempotent=False, on_uncertain="continue")]


def send_texts(j: Journal, *fates: str) -> None:
    j.append_all("customers", [(f"{j.head()}-{number}", fate) for number, fate in enumerate(fates)])
    while j.recover("texts", stream="customers", intents=texts, start="beginning").stopped:
        pass


def add_other_events(j: Journal, count: int) -> None:
    stream = f"views-{j.head()}"
    j.append_all(stream, [(str(number), 0) for number in range(count)])


def status(j: Journal) -> Status:
    return blocking(j).admin.status()


def counts(j: Journal) -> tuple[bool, int, int]:
    current = status(j)
    return current.needs_operator, current.uncertain, current.uncertain_passed


@pytest.fixture
def short_log_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let 40 events stand for the heavy traffic that pushes an effect out of the log's end."""
    monkeypatch.setattr("journal._ops.reports.runs._RECENT_RECORDS", (32,))
    monkeypatch.setattr("journal._ops.reports.runs._SEARCH_PAGE_RECORDS", 16)


@pytest.mark.slow
def test_continued_effects_are_a_warning_at_any_number_and_age(j: Journal, clock: Clock) -> None:
    send_texts(j, *["sent", "lost"] * 12)
    clock.advance(365 * DAY)

    assert counts(j) == (False, 12, 12)
    assert {record.reason for record in j.effects(phase="uncertain")} == {"continued"}


@pytest.mark.parametrize("concurrency", [1, 4])
def test_consumer_passes_an_effect_without_an_alarm(j: Journal, concurrency: int) -> None:
    event = j.append("order-1", "lost", op_id="place")

    with j.consumer("texts", intents=texts, start="beginning", retry=Retry(initial=0.01), concurrency=concurrency):
        j.wait_for_cursor("texts", event.position)

        assert counts(j) == (False, 1, 1)


def test_continued_effect_does_not_block_an_event_that_was_interrupted(j: Journal) -> None:
    def steps(event: Committed) -> Iterator[Intent]:
        yield from texts(event)
        raise Shutdown

    j.append("order-1", "lost", op_id="place")
    with pytest.raises(Shutdown):
        j.recover("texts", intents=lambda event: [Intent(event.effect_key("text"), Stub(Shutdown()), idempotent=False)])

    with pytest.raises(Shutdown):
        j.recover("texts", intents=steps)

    assert counts(j) == (False, 1, 1)


@pytest.mark.parametrize("fate", ["blocks", "parked", "dismissed", "erased", "dropped", "no name", "direct call"])
def test_other_uncertain_effects_need_an_operator_at_once(j: Journal, fate: str) -> None:
    admin = blocking(j).admin
    event = j.append("order-1", "placed", op_id="place")
    on_uncertain: Any = "continue" if fate == "no name" else "stop"
    charge = Intent("charge", Stub(TimeoutError()), idempotent=False, on_uncertain=on_uncertain)
    for _ in range(2):
        if fate == "direct call":
            with contextlib.suppress(journal.EffectUnresolvedError):
                j.effect("charge", run=charge.run)
        else:
            j.recover(0 if fate == "no name" else "shop", intents=lambda _: [charge])
    if fate in ("parked", "dismissed", "erased"):
        admin.park_event("shop", event.position, force=True, **BY)
    if fate == "dismissed":
        admin.dismiss_event("shop", event.position, **BY)
    if fate == "erased":
        admin.erase_stream("order-1", **BY)
    if fate == "dropped":  # A new release has stopped returning the charge.
        assert j.recover("shop", intents=lambda _: [], on_orphaned="ignore").stopped is None

    assert counts(j) == (True, 1, 0)


def test_effect_whose_retry_was_declined_needs_an_operator_despite_continue(j: Journal) -> None:
    text = Intent(
        "text",
        Stub(TimeoutError(), PermissionError("no such number")),
        idempotent="forever",
        permanent=PermissionError,
        reconcile=lambda: None,
        on_uncertain="continue",
    )
    j.append("order-1", "placed", op_id="place")

    for _ in range(3):
        j.recover("texts", intents=lambda _: [text])

    assert counts(j) == (True, 1, 0)


def test_effect_that_gives_up_in_doubt_is_a_failure_without_an_alarm(j: Journal) -> None:
    text = Intent("text", Stub(TimeoutError()), idempotent=False, on_uncertain="continue", give_up_if=Stub(False, True))
    j.append("order-1", "placed", op_id="place")

    for _ in range(2):
        j.recover("texts", intents=lambda _: [text])

    assert [(record.phase, record.reason) for record in j.effects()] == [("failed", "permanent")]
    assert counts(j) == (False, 0, 0)


def test_continued_effect_stays_a_warning_after_its_stream_is_erased(j: Journal) -> None:
    send_texts(j, "lost")

    blocking(j).admin.erase_stream("customers", **BY)

    assert counts(j) == (False, 1, 1)


# Ten in a row


@pytest.mark.slow
def test_tenth_continued_effect_in_a_row_needs_an_operator_until_a_success(j: Journal) -> None:
    send_texts(j, *["lost"] * 9)
    assert not status(j).needs_operator

    send_texts(j, "lost")
    assert (status(j).needs_operator, status(j).latest_errors) == (True, {"text": "TimeoutError: no answer"})

    send_texts(j, "sent")
    assert counts(j) == (False, 10, 10)


def test_continued_effects_and_permanent_failures_count_together(j: Journal) -> None:
    send_texts(j, *["lost"] * 9)

    with pytest.raises(journal.EffectFailedError):
        j.effect(("text", 7), Stub(PermissionError("wrong API key")), permanent=PermissionError)

    assert status(j).failed_in_a_row == ["text"]


def test_operators_reason_is_not_taken_for_a_continued_effect(j: Journal) -> None:
    send_texts(j, *["lost"] * 11)
    last = list(j.effects())[-1]

    blocking(j).admin.resolve(last.key, journal.Uncertain(), actor="ann", reason="continued")

    assert counts(j) == (False, 10, 10)


@pytest.mark.slow
@pytest.mark.usefixtures("short_log_end")
@pytest.mark.parametrize(
    "fates, failing",
    [
        (["lost"] * 12, ["text"]),
        (["sent", *["lost"] * 10], ["text"]),
        (["lost", "sent", *["lost"] * 9], []),
        ([*["lost"] * 12, "sent"], []),
    ],
    ids=["all lost", "outage", "scattered", "outage has ended"],
)
def test_continued_effects_count_with_many_other_events_between_them(
    j: Journal, fates: list[str], failing: list[str]
) -> None:
    for fate in fates:
        send_texts(j, fate)
        add_other_events(j, 40)

    assert status(j).failed_in_a_row == failing


@pytest.mark.slow
@pytest.mark.usefixtures("short_log_end")
def test_success_ends_a_run_that_is_recorded_only_afterwards(j: Journal) -> None:
    def timed_out(event: Committed) -> list[Intent]:
        return [Intent(("text", event.op_id), Stub(TimeoutError()), idempotent=False, on_uncertain="continue")]

    for number in range(10):
        j.append(f"shop-{number}", "placed", op_id=f"order-{number}")
        j.recover(f"shop-{number}", stream=f"shop-{number}", intents=timed_out, start="beginning")
    send_texts(j, "sent")
    for number in range(10):
        j.recover(f"shop-{number}", stream=f"shop-{number}", intents=timed_out)

    add_other_events(j, 40)

    assert counts(j) == (False, 10, 10)


@pytest.mark.usefixtures("short_log_end")
def test_pruned_successes_do_not_join_continued_effects_into_a_run(j: Journal, clock: Clock) -> None:
    send_texts(j, *["sent", "lost"] * 10)
    clock.advance(2 * DAY)
    assert blocking(j).store.prune_effects(older_than=timedelta(0))

    add_other_events(j, 40)

    assert counts(j) == (False, 10, 10)
