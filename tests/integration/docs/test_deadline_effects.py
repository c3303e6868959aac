"""Check the advice of the guide to sagas for a deadline whose effect is urgent."""

import shutil
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

import journal
from journal.testing import ManualClock, pass_time
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import ROOT, edit

GRANT = "grant issue-7"
REVOCATION = "revoke end-7"
SHIFT = timedelta(hours=8)


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    shutil.copy(ROOT / "docs/examples/badges.py", tmp_path)
    with listings("guides/processes.md", tmp_path):
        yield


@pytest.fixture
def badges() -> Any:
    return import_module("badges")


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def j(clock: ManualClock) -> Iterator[journal.Journal]:
    """Provide a journal with a badge that has just been issued."""
    with journal.open(":memory:", clock=clock, grace=0) as j:
        j.append("badge-7", "issued", op_id="issue-7")
        j.schedule("badge-7", "expired", op_id="end-7", after=SHIFT)
        yield j


def recover_everything(j: journal.Journal, badges: Any) -> journal.Settled:
    """Run all effects under one cursor, which is what the guide warns of."""
    return j.recover("all", intents=lambda event: [*badges.access(j, event), *badges.paperwork(j, event)])


def test_grant_that_never_arrived_gives_up_and_the_revocation_runs(
    j: journal.Journal, clock: ManualClock, badges: Any
) -> None:
    badges.doors.fail_next(TimeoutError, is_done=False)
    assert recover_everything(j, badges).stopped
    pass_time(j, clock, SHIFT)

    assert not recover_everything(j, badges).stopped
    assert badges.doors.deliveries() == {REVOCATION: 1}


def test_grant_that_is_found_after_the_expiry_gets_no_paperwork(
    j: journal.Journal, clock: ManualClock, badges: Any
) -> None:
    badges.doors.fail_next(TimeoutError)
    assert recover_everything(j, badges).stopped
    pass_time(j, clock, SHIFT)

    assert not recover_everything(j, badges).stopped
    assert badges.doors.deliveries() == {GRANT: 1, REVOCATION: 1}
    assert badges.insurer.deliveries() == badges.mailer.deliveries() == {}


@pytest.mark.parametrize("is_separate, delivered", [(True, [GRANT, REVOCATION]), (False, [GRANT])])
def test_revocation_needs_its_own_cursor_while_the_lookup_of_the_insurer_is_down(
    j: journal.Journal, clock: ManualClock, badges: Any, is_separate: bool, delivered: list[str]
) -> None:
    def recover() -> None:
        if is_separate:
            j.recover("access", intents=partial(badges.access, j), start="beginning")
            j.recover("paperwork", intents=partial(badges.paperwork, j), start="beginning")
        else:
            recover_everything(j, badges)

    badges.insurer.fail_next(TimeoutError)
    badges.insurer.find = Mock(side_effect=ConnectionError)
    recover()
    pass_time(j, clock, SHIFT)
    recover()

    assert badges.doors.deliveries() == dict.fromkeys(delivered, 1)


def test_revocation_with_its_own_cursor_overtakes_a_slow_grant(
    j: journal.Journal, clock: ManualClock, badges: Any
) -> None:
    def recover_only(kind: str) -> None:
        j.recover(kind, intents=lambda event: badges.access(j, event) if event.data == kind else [], start="beginning")

    def deliver_after_expiry(reference: str, deliver: Any = badges.doors.deliver) -> Any:
        if reference == GRANT:
            pass_time(j, clock, SHIFT)
            recover_only("expired")
        return deliver(reference)

    badges.doors.deliver = deliver_after_expiry
    recover_only("issued")

    assert [key for key, _ in badges.doors.history()] == [REVOCATION, GRANT]


@pytest.mark.parametrize("on_uncertain, delivered", [("continue", [GRANT, REVOCATION]), ("stop", [GRANT])])
def test_email_in_doubt_blocks_the_revocation_unless_its_intent_continues(
    j: journal.Journal, clock: ManualClock, on_uncertain: str, delivered: list[str]
) -> None:
    edit("badges.py", 'on_uncertain="continue"', f"on_uncertain={on_uncertain!r}")
    badges = import_module("badges")
    badges.mailer.fail_next(TimeoutError, is_done=False)
    recover_everything(j, badges)
    pass_time(j, clock, SHIFT)

    recover_everything(j, badges)  # The lookup can't tell whether the email was sent.

    assert badges.doors.deliveries() == dict.fromkeys(delivered, 1)
