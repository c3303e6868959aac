"""Version 1.0.0rc5 and this one continue each other's work while streams are blocked. Nothing is lost or repeated."""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterator

import pytest

from tests.faults.rollbacks.histories import CURRENT, RC5, SITUATIONS, run_history
from tests.faults.rollbacks.releases import MissingReleaseError, rc5_processes
from tests.support.processes import Processes

pytestmark = pytest.mark.needs("git history")


@pytest.fixture(scope="module")
def rc5() -> Iterator[Processes]:
    with contextlib.ExitStack() as stack:
        try:
            processes = stack.enter_context(rc5_processes())
        except MissingReleaseError as error:
            pytest.skip(str(error))
        yield processes


@pytest.mark.parametrize(
    "situations",
    [
        pytest.param(["rollback"], id="sample"),
        pytest.param(SITUATIONS, id="all", marks=pytest.mark.slow(nightly=True)),
    ],
)
def test_turns_of_both_versions_break_no_rule(
    new_journal_location: Callable[[], str], rc5: Processes, processes: Processes, situations: list[str]
) -> None:
    counts: Counter[str] = Counter()
    for seed in range(60):
        counts += run_history(seed, new_journal_location(), {RC5: rc5, CURRENT: processes})
        if all(counts[situation] for situation in situations):
            return
    pytest.fail(f"a situation never occurred: {counts}")
