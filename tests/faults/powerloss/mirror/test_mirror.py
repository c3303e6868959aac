"""Samples of the power losses and failed system calls of a journal with a mirror."""

import pytest

from tests.faults.powerloss.mirror.explore import explore
from tests.faults.powerloss.mirror.syscall_errors import run_with_failure
from tests.faults.powerloss.mirror.workload import FAULTS, PHASES

pytestmark = pytest.mark.needs("strace")


@pytest.mark.slow
def test_power_loss_leaves_every_acknowledged_write_in_both_directories() -> None:
    outcome = explore(seed=1, per_phase=12)

    assert not outcome.violations
    assert set(outcome.images) == set(PHASES)


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("fault", FAULTS)
def test_injected_durability_bug_is_detected(fault: str) -> None:
    assert explore(seed=1, per_phase=100, fault=fault).violations


@pytest.mark.slow
@pytest.mark.parametrize(
    "first, last, error",
    [
        pytest.param(2, 2, "JournalUnavailableError", id="mirror"),
        pytest.param(2, 3, "may have committed", id="mirror and withdrawal"),
        pytest.param(3, 3, "CommitFailedError", id="journal"),
        pytest.param(3, 4, "may have committed", id="journal and withdrawal"),
    ],
)
def test_failed_flush_withdraws_its_frame_or_may_have_committed(first: int, last: int, error: str) -> None:
    """A handle's first commit flushes the mirror's allocation, then the frame, and then the journal."""
    outcome = run_with_failure("fdatasync", "EIO", first, last)

    assert outcome.errors[0] == error
    assert outcome.violations == []
    has_journal_failed = first == 3
    assert ("JournalClosedError" in outcome.errors) == has_journal_failed


@pytest.mark.slow
def test_commit_with_an_unknown_result_keeps_its_frame_and_may_have_committed() -> None:
    """The third write is LMDB's meta page. If that fails, the journal must reopen its file to learn the result."""
    outcome = run_with_failure("pwrite64", "EIO", 3, 3, can_reopen=False)

    assert outcome.violations == []
    assert outcome.errors[0] == "may have committed"
