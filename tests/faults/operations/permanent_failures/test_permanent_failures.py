"""With a lookup, no permanent failure hides a charge, and no declined charge is accepted."""

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from journal._engine.effects import endings, ledger, outcomes
from tests.faults.operations.permanent_failures.histories import VIOLATIONS, Result, Runner, explore
from tests.faults.operations.permanent_failures.shop import ROUTES
from tests.support.processes import Processes

for_each_route = pytest.mark.parametrize("route", ROUTES)

EXAMPLES = {
    "lose-response account-closed authoritative": ("uncertain", "operator"),
    "arrive-late account-closed authoritative": ("uncertain", "operator"),
    "lose-request decline authoritative": ("failed", "right"),
    "lose-request decline queryable": ("uncertain", "operator"),
    "lose-request decline any-status": ("uncertain", "operator"),
    "succeed kill-before-record account-closed authoritative": ("uncertain", "operator"),
    "decline kill-before-record decline authoritative": ("failed", "right"),
    "lose-request lose-request decline authoritative kill-in-lookup": ("failed", "right"),
    "lose-response account-closed blind": ("uncertain", "operator"),
    "lose-request lose-request decline kill-before-record any-status": ("accepted", "misled"),
}
"""The ending and the verdict of some histories. The last one is a known limit."""


def violations(results: Iterable[Result]) -> list[tuple[str, str]]:
    return [(result.verdict, result.history) for result in results if result.verdict in VIOLATIONS]


@for_each_route
def test_examples_end_as_documented(route: str, new_journal_location: Callable[[], str], processes: Processes) -> None:
    with closing(Runner(route, new_journal_location(), processes)) as runner:
        results = [runner.run(history.split()) for history in EXAMPLES]

    assert {result.history: (result.ending, result.verdict) for result in results} == EXAMPLES


@for_each_route
def test_no_history_without_a_kill_breaks_a_rule(route: str, tmp_path: Path, processes: Processes) -> None:
    results = list(explore(route, str(tmp_path), processes, kill_share=0))

    assert violations(results) == []
    verdicts = Counter(result.verdict for result in results)
    assert (verdicts.total(), verdicts["misled"]) == (201, 0)


@for_each_route
def test_sample_with_kills_breaks_no_rule(
    route: str, new_journal_location: Callable[[], str], processes: Processes
) -> None:
    location = new_journal_location()
    sample = explore(route, location, processes, share=0.5, kill_share=0.2)
    results = list(islice(sample, 12 if "://" in location else None))  # A new process is slower on PostgreSQL.

    assert violations(results) == []
    assert any("kill" in result.history for result in results)


@pytest.mark.slow(nightly=True)
def test_permanent_failure_that_is_final_at_once_hides_a_charge(
    tmp_path: Path, processes: Processes, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = endings.release

    def fail_at_once(progress: Any, started: Any, reason: Any, error: Exception, *advice: Any) -> Any:
        if reason == ledger.UNCONFIRMED:
            progress.call.lookup = None
            progress.call.intent = replace(progress.call.intent, on_uncertain="continue")
            return outcomes.record_failure(progress, started, error)
        return release(progress, started, reason, error, *advice)

    monkeypatch.setattr(endings, "release", fail_at_once)

    assert ("hidden", "lose-response account-closed") in violations(
        explore("recover", str(tmp_path), processes, kill_share=0)
    )
