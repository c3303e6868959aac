"""Concurrent calls must agree with one log. Set `JOURNAL_HISTORY_SCALE` to multiply the length of the history."""

import contextlib
import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from tests.faults.property.histories import bugs
from tests.faults.property.histories.campaign import Campaign
from tests.faults.property.histories.client import CHECKSUM, Bug
from tests.faults.property.histories.history import Event
from tests.support.postgres import connect
from tests.support.processes import Processes

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)]),
]

SCALE = int(os.environ.get("JOURNAL_HISTORY_SCALE", "1"))
ROUNDS_MAX = 300 * SCALE  # several times as many as the goals need
GOALS = {
    "lmdb": {"kills": 20, "Conflicted": 500, "Wrote": 500, "Loaded": 300, "Read": 300},
    "postgres": {
        "kills": 8,
        "ended commits": 8,
        "ended reads": 8,
        "Conflicted": 150,
        "Wrote": 150,
        "Loaded": 100,
        "Read": 100,
    },
}


@pytest.fixture
def campaign(processes: Processes, tmp_path: Path, request: pytest.FixtureRequest, store: str) -> Iterator[Campaign]:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else str(tmp_path / "journal")
    with contextlib.ExitStack() as stack:
        opened = stack.enter_context(journal.open(location, create=True, events=Event, state=CHECKSUM))
        database = stack.enter_context(connect(location, autocommit=True)) if store == "postgres" else None
        stack.callback(processes.end)  # before the schema is dropped
        yield Campaign(processes, opened, location, tmp_path, database)


def test_all_calls_agree_with_one_log_despite_faults(campaign: Campaign, store: str) -> None:
    goals = Counter({name: count * SCALE for name, count in GOALS[store].items()})

    for number in range(ROUNDS_MAX):
        campaign.run_round(number)
        if campaign.counts >= goals:
            break

    campaign.finish()
    print(dict(campaign.counts))
    assert campaign.counts >= goals


@pytest.mark.parametrize(
    "bug, message",
    [
        (bugs.stale_guard, "two winners"),
        pytest.param(bugs.stale_state, "missed write", marks=pytest.mark.slow(nightly=True)),
    ],
)
def test_planted_bug_fails_the_check(campaign: Campaign, bug: Bug, message: str) -> None:
    def search() -> None:
        for number in range(ROUNDS_MAX):
            campaign.run_round(number, bug)
            campaign.check()

    with pytest.raises(AssertionError, match=f"^{message}"):
        search()
    print(dict(campaign.counts))
