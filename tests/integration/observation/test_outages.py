"""The account of an outage, and the commands that `journal status` offers during one."""

import contextlib
import html
import re
import threading
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Retry
from journal._ops.reports import details
from journal.admin import Outage
from journal.contrib.prometheus import JournalCollector
from journal.testing import ManualClock
from tests.integration.ui.support import mounted
from tests.support.airline import BY, DOWN, HOUR, QUICK, REFUSING, Airline, passengers
from tests.support.cli import run
from tests.support.races import Races
from tests.support.shell import paste
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import wait_for, wait_until

STUCK_AT_ONCE = Retry(initial=HOUR, stuck_after=1)


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def airline(new_journal_location: Any, clock: ManualClock) -> Iterator[Airline]:
    """Let the commands use the service's own handle, because a process can open a journal only once."""
    log = RecordingLogger()
    with (
        journal.open(new_journal_location(), create=True, clock=clock, logger=log) as j,
        mock.patch("journal.cli.opening.open_journal", return_value=contextlib.nullcontext(j)),
        mock.patch("journal.cli.change_options.open_admin", return_value=contextlib.nullcontext(j.admin)),
    ):
        yield Airline(j, log)


def status(airline: Airline, *options: str) -> str:
    return run("status", airline.j.path, *options).stdout


def prose(airline: Airline) -> str:
    return " ".join(status(airline).split())


def commands_in(output: str) -> list[str]:
    return re.findall(r"^ +(journal .*)", output, re.MULTILINE)


def metric(airline: Airline, name: str) -> dict[str, float]:
    (family,) = (each for each in JournalCollector(airline.j).collect() if each.name == name)
    return {sample.labels["provider"]: sample.value for sample in family.samples}


@pytest.mark.parametrize("provider", ["payments", None], ids=["named", "unnamed"])
@pytest.mark.parametrize("trouble", [REFUSING, DOWN], ids=["refusing", "timing out"])
def test_running_every_offered_command_loses_no_undo(airline: Airline, provider: str | None, trouble: Any) -> None:
    names = passengers(20)
    airline.options["payments"] = {"provider": provider, "give_up_if": None}
    airline.troubles["payments"] = trouble
    airline.book(*names, steps=["seats", "payments"])
    for name in names:
        airline.withdraw(name)

    with airline.consumer(retry=STUCK_AT_ONCE):
        wait_until(lambda: airline.status().outages and airline.status().is_stuck)
        for _ in range(6):
            commands = commands_in(status(airline))
            assert [command.split()[1] for command in commands] == ["show", "retry"]
            assert [paste(command).exit_code for command in commands] == [0, 0]
        assert airline.j.admin.status().needs_operator

        retry = commands_in(status(airline))[-1]
        del airline.troubles["payments"]

        def has_caught_up() -> bool:
            # An attempt that began during the outage can fail after a retry, and then backs off for another hour.
            paste(retry)
            return len(airline.done["release"]) == len(names)

        wait_until(has_caught_up)

    assert sorted(airline.done["release"]) == sorted(names)


def test_outage_offers_to_pass_a_failed_event_only_for_one_stream(airline: Airline) -> None:
    airline.troubles["payments"] = REFUSING
    airline.book("ann", "bob", "cyd", steps=["payments"])
    with airline.consumer(retry=STUCK_AT_ONCE, concurrency=8), mounted(airline.j, allow_writes=True) as client:
        wait_until(lambda: airline.status().blocked_groups == 3)
        airline.withdraw("ann")
        airline.j.admin.park_event("trips", airline.positions["cyd"], **BY)
        wait_until(lambda: [event.behind for event in airline.status().waiting] == [1, 0])

        whole, page = status(airline), client.get("consumer?name=trips").text
        one_stream, its_page = status(airline, "--stream=ann"), client.get("consumer?name=trips&stream=ann").text

    assert "An event is parked" in whole
    assert {command.split()[1] for command in commands_in(whole)} == {"show", "retry", "resolve", "dismiss"}
    assert all("cyd" in command for command in commands_in(whole) if "resolve" in command)  # It was parked.
    assert {"park", "dismiss"} <= {command.split()[1] for command in commands_in(one_stream)}
    for offer in ("park_event", "dismiss_stream"):
        assert (offer in page, offer in its_page) == (False, True)


def test_status_and_metrics_give_the_same_total(airline: Airline) -> None:
    airline.troubles |= {"payments": REFUSING, "gone": REFUSING}
    airline.book("gone", steps=["webhooks"])
    airline.book(*passengers(30), steps=["payments"])
    with airline.consumer():
        wait_until(lambda: metric(airline, "journal_provider_waiting_groups") == {"payments": 30})
        airline.wait_for_failure("gone")
        output = prose(airline)

    assert "Consumer 'trips': 30 streams wait for provider 'payments', which keeps failing" in output
    assert "in stream 'gone'" in output
    assert "the consumer will catch up by itself." in output


def test_partial_outage_is_reported_while_its_circuit_is_closed(airline: Airline) -> None:
    with airline.consumer():
        airline.fail_without_a_streak(*passengers(3), step="payments", trouble=REFUSING)

        assert airline.status().open_circuits == ()
        assert airline.status().outages == (Outage("payments", groups=3, failed=3, uncertain=0),)
        assert "3 streams wait for provider 'payments'" in prose(airline)


def test_providers_beyond_the_first_ten_are_counted(airline: Airline) -> None:
    for provider in passengers(12, "bank"):
        airline.troubles[provider] = REFUSING
        airline.book(*passengers(2, provider), steps=[provider])
    with airline.consumer():
        wait_until(lambda: airline.status().blocked_groups == 24)

        assert "Streams also wait for 2 other providers." in prose(airline)


def test_uncertain_effects_below_the_limit_are_not_said_to_clear_by_themselves(airline: Airline) -> None:
    airline.options["payments"] = {"idempotent": False}
    airline.troubles["payments"] = DOWN
    airline.book("ann", "bob", steps=["payments"])
    with airline.consumer(retry=QUICK):
        wait_until(lambda: metric(airline, "journal_provider_uncertain_effects") == {"payments": 2})
        output = prose(airline)

    assert "No retry can settle 2 uncertain effects" in output
    assert "Each blocks its stream until you resolve it." in output
    assert "nothing to do" not in output


def test_breaker_that_a_bug_has_opened_is_not_blamed_on_a_provider(airline: Airline) -> None:
    airline.options["payments"] = {"misspelled": True}
    airline.book("ann", "bob", steps=["payments"])
    with airline.consumer():
        wait_until(lambda: airline.status().is_probing)
        output = prose(airline)

    assert "Fix the cause of each error." in output
    assert "nothing to do" not in output


def test_dead_worker_needs_an_operator_if_untried_events_wait_behind_its_breaker(
    airline: Airline, clock: ManualClock
) -> None:
    airline.options["payments"] = {"provider": None}
    airline.troubles["payments"] = raising(journal.RetryAfter(HOUR))
    airline.book(*passengers(10), steps=["payments"])
    with airline.consumer():
        wait_until(lambda: airline.status().is_probing and airline.status().deferred_events == 10)

    clock.advance(timedelta(minutes=4))
    assert not airline.j.admin.status().needs_operator
    clock.advance(timedelta(minutes=16))
    assert airline.status().reason == "unattended"
    assert airline.j.admin.status().needs_operator


def test_old_event_needs_an_operator_only_five_minutes_into_an_outage(
    airline: Airline, clock: ManualClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A probe would turn the old event into a failed one, for which its `Retry` decides.
    monkeypatch.setattr("recovery.scheduling.breaker.Breaker.probe_at", lambda _: float("inf"))
    is_ready = False
    intents = airline.intents

    def poll_first(event: journal.Committed) -> list[journal.Intent]:
        if event.stream == "ann" and not is_ready:
            raise journal.RetryAfter(24 * HOUR)
        return intents(event)

    airline.book("ann", steps=["payments"])
    with mock.patch.object(airline, "intents", poll_first), airline.consumer():
        wait_until(lambda: airline.status().not_ready)
        clock.advance(timedelta(hours=3))
        airline.troubles["payments"] = raising(journal.RetryAfter(HOUR))
        airline.book(*passengers(4), steps=["payments"])
        wait_until(lambda: airline.status().open_circuits and airline.status().deferred_events == 5)
        is_ready = True
        airline.j.admin.retry_consumer("trips", position=airline.positions["ann"], **BY)
        wait_until(lambda: not airline.status().not_ready and airline.status().deferred_events == 5)

        assert not airline.j.admin.status().needs_operator
        clock.advance(timedelta(minutes=5))
        assert airline.j.admin.status().needs_operator


def test_effect_that_is_continued_during_a_status_needs_no_operator(airline: Airline, races: Races) -> None:
    airline.options["texts"] = {"idempotent": False, "on_uncertain": "continue"}
    airline.troubles["texts"] = DOWN
    airline.book("ann", steps=["texts"])

    def retry() -> None:
        airline.j.admin.retry_consumer("trips", **BY)
        airline.wait_for("ann")

    with airline.consumer():
        airline.wait_for_failure("ann")
        races.before(details, "stopping_effects", retry)

        assert not airline.j.admin.status().needs_operator


@contextlib.contextmanager
def slow_payments(airline: Airline, **options: Any) -> Iterator[None]:
    """Let two payments take the provider's slots, and three more wait for them."""
    has_answered = threading.Event()
    airline.troubles["payments"] = partial(wait_for, has_answered)
    airline.book(*passengers(5), steps=["payments"])
    with airline.consumer(**options):
        try:
            wait_until(lambda: Outage("payments", 3, failed=0, uncertain=0, is_slow=True) in airline.status().outages)
            yield
        finally:
            has_answered.set()
        airline.wait_for(*passengers(5))


def test_provider_that_is_only_slow_is_named_without_an_alarm(airline: Airline) -> None:
    sentence = "3 streams wait for a turn at provider 'payments'."

    with slow_payments(airline):
        assert prose(airline).startswith(f"No action required. 'trips': {sentence}")
        assert "speed up its calls or raise concurrency" in prose(airline)
        assert "other streams too" not in prose(airline)
        assert commands_in(status(airline)) == []
        assert metric(airline, "journal_provider_waiting_groups") == {"payments": 3}
        with mounted(airline.j) as client:
            assert sentence[:-1] in html.unescape(client.get("consumer?name=trips").text)

    assert airline.status().outages == ()


def test_slow_provider_does_not_hide_the_remedies_for_another_failure(airline: Airline) -> None:
    airline.troubles["seats"] = REFUSING
    airline.book("ann", steps=["seats"])

    with slow_payments(airline, retry=STUCK_AT_ONCE):
        assert "connection refused" in prose(airline).partition("Consumer")[0]
        assert any(command.startswith("journal park") for command in commands_in(status(airline)))


def test_retry_lets_an_event_that_waits_for_a_slow_provider_give_up(airline: Airline) -> None:
    with slow_payments(airline):
        waiting = min(set(passengers(5)) - set(airline.attempts["payments"]))
        airline.withdrawn_elsewhere.add(waiting)

        assert airline.j.admin.retry_consumer("trips", position=airline.positions[waiting], **BY)

        airline.wait_for(waiting)
