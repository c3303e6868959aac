"""A sample of the random handlers. Use `python -m tests.faults.handlers` for more."""

from pathlib import Path
from typing import Final

import pytest

from tests.faults.handlers.campaign import CORRECT, run_batch

NUMBERS: Final = range(60)


def test_random_handlers_take_one_path(tmp_path: Path) -> None:
    results = run_batch(tmp_path, 0, NUMBERS)

    violations = [str(result) for result in results if result.verdict not in CORRECT]
    assert not violations, "\n".join(violations)


@pytest.mark.slow(nightly=True)
def test_random_handlers_take_two_paths_without_the_check(tmp_path: Path) -> None:
    results = run_batch(tmp_path, 0, NUMBERS, checks_path=False)

    assert "acted on two paths" in {result.verdict for result in results}
