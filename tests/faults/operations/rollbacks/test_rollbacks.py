"""Version 1.0.0rc6 and this one continue each other's work while streams are blocked. Nothing is lost or repeated."""

from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.faults.operations.rollbacks.histories import CURRENT, RC6, SITUATIONS, run_history
from tests.faults.operations.rollbacks.releases import rc6_processes
from tests.support.processes import Processes

pytestmark = pytest.mark.needs("git history")


@pytest.fixture(scope="module")
def rc6(rc6_source: Path) -> Iterator[Processes]:
    with rc6_processes(rc6_source) as processes:
        yield processes


@pytest.mark.timeout(900)  # The rarest situation can take dozens of histories.
@pytest.mark.parametrize(
    "situations",
    [
        pytest.param(["rollback"], id="sample"),
        pytest.param(SITUATIONS, id="all", marks=pytest.mark.slow(nightly=True)),
    ],
)
def test_turns_of_both_versions_break_no_rule(
    new_journal_location: Callable[[], str], rc6: Processes, processes: Processes, situations: list[str]
) -> None:
    counts: Counter[str] = Counter()
    for seed in range(60):
        counts += run_history(seed, new_journal_location(), {RC6: rc6, CURRENT: processes})
        if all(counts[situation] for situation in situations):
            return
    pytest.fail(f"a situation never occurred: {counts}")
