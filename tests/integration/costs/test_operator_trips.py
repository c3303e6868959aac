"""Round trips of an operator's calls and pages on PostgreSQL, in a journal that has many other effects."""

from collections import Counter
from collections.abc import Iterator
from datetime import timedelta

import pytest

import journal
from journal import Committed, Intent
from tests.integration.ui.support import mounted
from tests.support.cli import run

OTHER_EFFECTS = 1_000
UNCERTAIN = 20


def mail(event: Committed) -> list[Intent]:
    return [Intent(event.effect_key("mail"), lambda: "sent")]


def charge(event: Committed) -> list[Intent]:
    def time_out() -> None:
        raise TimeoutError("no answer")

    return [Intent(event.effect_key("charge"), time_out, idempotent=False)]


@pytest.fixture
def j(postgres_url: str, counts: Counter[str]) -> Iterator[journal.Journal]:
    with journal.open(postgres_url, create=True) as opened:
        opened.append_across((f"other-{number}", "placed", number) for number in range(OTHER_EFFECTS))
        opened.recover("worker", intents=mail, start="beginning", concurrency=32)
        yield opened


@pytest.fixture
def blocked(j: journal.Journal) -> journal.Journal:
    """Block some streams, each at an uncertain effect."""
    j.append_across((f"order-{number}", "paid", number) for number in range(UNCERTAIN))
    j.recover("worker", intents=charge, concurrency=32, keep_going=True)
    return j


def test_pruning_has_no_round_trip_for_each_effect(j: journal.Journal, counts: Counter[str]) -> None:
    j.append_all("ann", [(str(number), number) for number in range(70)])
    j.recover("worker", intents=mail)
    counts.clear()

    assert j.store.prune_effects(older_than=timedelta(0)) == OTHER_EFFECTS + 70
    assert counts["trips"] <= 130


def test_id_of_many_streams_is_traced_with_one_scan_of_the_effects(
    j: journal.Journal, postgres_url: str, counts: Counter[str]
) -> None:
    j.append_across((f"order-{number}", "shared", number) for number in range(100))
    j.recover("worker", intents=mail, concurrency=32)
    counts.clear()

    timeline = j.admin.timeline("shared")

    assert Counter(entry.kind for entry in timeline) == {"operation": 100, "durability/effect": 200}
    assert counts.pop("trips") <= 130
    assert run("show", postgres_url, "shared").stdout.count("effect accepted") == 100
    assert counts["trips"] <= 130


def test_page_of_uncertain_effects_has_no_round_trip_for_each(blocked: journal.Journal, counts: Counter[str]) -> None:
    with mounted(blocked, allow_writes=True) as client:
        counts.clear()
        page = client.get("effects").raise_for_status().text

    assert all(f"in order-{number}<" in page for number in range(UNCERTAIN))
    assert counts["trips"] <= 60


@pytest.mark.usefixtures("blocked")
def test_full_status_has_no_round_trip_for_each_uncertain_effect(postgres_url: str, counts: Counter[str]) -> None:
    counts.clear()

    assert f"{UNCERTAIN} streams are blocked by an uncertain" in run("status", postgres_url, "--full").stdout
    assert counts["trips"] <= 60


def test_page_of_a_stream_has_no_round_trip_for_each_event(j: journal.Journal, counts: Counter[str]) -> None:
    j.append_all("ann", [(f"note-{number}", number) for number in range(50)])
    j.recover("worker", intents=mail)
    with mounted(j) as client:
        counts.clear()
        page = client.get("stream?name=ann").raise_for_status().text

    assert [number for number in range(50) if f"id=note-{number}" + '"' in page] == list(range(30, 50))
    assert counts["trips"] <= 60
