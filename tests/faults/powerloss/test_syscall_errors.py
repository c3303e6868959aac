"""A sample of the system call failures in `syscall_errors.py`."""

import itertools
import random
import re

import pytest

from tests.faults.powerloss.syscall_errors import CALLS, ERRORS, Failure, run_with_failure

SAMPLE_COUNT = 6
COUNT_MAX = 16
"""The service makes at least this many calls of each sampled system call."""

META_WRITE = re.compile(r", 120, (32|4128)\)")
"""The size and offset with which LMDB updates either meta page."""

SAMPLE = [
    *(
        Failure(rng.choice(CALLS[:3]), rng.choice(ERRORS), rng.randint(1, COUNT_MAX))
        for rng in [random.Random(5)]
        for _ in range(SAMPLE_COUNT)
    ),
    *(Failure(call, error, 1) for call in CALLS[3:] for error in ERRORS[:2]),
]

pytestmark = [pytest.mark.slow, pytest.mark.needs("strace")]


@pytest.mark.parametrize("failure", dict.fromkeys(SAMPLE), ids=str)
def test_failed_system_call_loses_and_duplicates_nothing(failure: Failure) -> None:
    outcome = run_with_failure(failure)

    assert outcome.injected
    assert outcome.violations == []


def test_failed_meta_page_write_loses_and_duplicates_nothing() -> None:
    """LMDB rejects every call after this failure. The number of the write depends on the layout, so search for it."""
    for count in itertools.count(15):
        outcome = run_with_failure(Failure("pwrite64", "error=ENOSPC", count))

        assert outcome.injected, "no meta page write was found"
        assert outcome.violations == []
        if META_WRITE.search(outcome.injected):
            break
