"""Check the advice of the guide to timers for a deadline whose effect is urgent."""

from collections.abc import Iterator
from datetime import timedelta
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import journal
from journal.testing import ManualClock, pass_time
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit

GRANT = "grant issue-7"
REVOCATION = "revoke end-7"
SHIFT = timedelta(hours=8)


class BadgeExpired(Exception):
    pass


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("guides/timers.md", tmp_path):
        yield


@pytest.fixture
def badges() -> Any:
    return import_module("badges")


@pytest.fixture
def j() -> Iterator[journal.Journal]:
    """Provide a journal in which a badge has expired before any of its effects has run."""
    clock = ManualClock()
    with journal.open(":memory:", clock=clock, grace=0) as j:
        j.append("badge-7", "issued", op_id="issue-7")
        j.schedule("badge-7", "expired", op_id="end-7", after=SHIFT)
        pass_time(j, clock, SHIFT)
        yield j


def recover_everything(j: journal.Journal, badges: Any) -> journal.Settled:
    """Run all effects under one cursor, which is what the guide warns of."""
    return j.recover("all", intents=lambda event: [*badges.access(event), *badges.paperwork(event)], concurrency=4)


def test_with_one_cursor_the_revocation_waits_for_the_insurer(j: journal.Journal, badges: Any) -> None:
    badges.insurer.fail_next(journal.NotPerformed)

    assert recover_everything(j, badges).stopped
    assert badges.doors.deliveries() == {GRANT: 1}

    assert not recover_everything(j, badges).stopped
    assert badges.insurer.deliveries() == {"insure issue-7": 1}
    assert badges.doors.deliveries() == {GRANT: 1, REVOCATION: 1}


def test_revocation_with_its_own_cursor_overtakes_a_failing_grant(j: journal.Journal, badges: Any) -> None:
    def recover_only(kind: str) -> None:
        j.recover(kind, intents=lambda event: badges.access(event) if event.data == kind else [], start="beginning")

    badges.doors.fail_next(journal.NotPerformed)
    recover_only("issued")
    recover_only("expired")
    recover_only("issued")

    assert [key for key, _ in badges.doors.history()] == [REVOCATION, GRANT]


@pytest.mark.parametrize("on_uncertain, delivered", [("continue", [GRANT, REVOCATION]), ("stop", [GRANT])])
def test_uncertain_email_blocks_the_revocation_unless_its_intent_continues(
    j: journal.Journal, on_uncertain: str, delivered: list[str]
) -> None:
    edit("badges.py", 'on_uncertain="continue"', f"on_uncertain={on_uncertain!r}")
    badges = import_module("badges")
    badges.mailer.fail_next(TimeoutError, is_done=False)

    recover_everything(j, badges)  # The email times out.
    recover_everything(j, badges)  # The lookup can't tell whether it was sent.

    assert len(list(j.effects(phase="uncertain"))) == 1
    assert badges.doors.deliveries() == dict.fromkeys(delivered, 1)


def test_check_inside_run_drops_the_paperwork_of_an_expired_badge(j: journal.Journal, badges: Any) -> None:
    def insure() -> Any:
        if any(event.data == "expired" for event in j.read("badge-7")):
            raise BadgeExpired
        return badges.insurer.deliver("badge-7")

    def intents(event: journal.Committed) -> Iterator[journal.Intent]:
        yield from badges.access(event)
        if event.data == "issued":
            yield journal.Intent(event.effect_key("insure"), insure, idempotent=False, permanent=BadgeExpired)
            yield badges.request(badges.mailer, event, "welcome")

    assert not j.recover("all", intents=intents).stopped
    assert badges.insurer.deliveries() == {}
    assert badges.mailer.deliveries() == {}
    assert badges.doors.deliveries() == {GRANT: 1, REVOCATION: 1}
