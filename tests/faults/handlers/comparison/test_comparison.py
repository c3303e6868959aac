"""A sample of the comparison. Use `python -m tests.faults.handlers.comparison` for more."""

import sys
from pathlib import Path

import pytest

from tests.faults.handlers.comparison.campaign import CORRECT, Result, run_batch
from tests.faults.handlers.comparison.loops import LOOPS


def violations(results: list[Result]) -> str:
    return "\n".join(str(result) for result in results if result.verdict not in CORRECT)


def test_jobs_do_the_same_as_plain_python(tmp_path: Path) -> None:
    found = violations(run_batch(tmp_path, 0, range(40)))

    assert not found, found


def test_jobs_do_the_same_as_plain_python_on_postgres(tmp_path: Path, postgres_url: str) -> None:
    found = violations(run_batch(tmp_path, 0, range(40, 50), url=postgres_url))

    assert not found, found


@pytest.mark.parametrize(
    "loop",
    [pytest.param(loop, marks=[pytest.mark.needs("eager tasks")] if loop == "eager" else []) for loop in LOOPS[1:]],
)
def test_jobs_do_the_same_as_plain_python_on_the_applications_loop(tmp_path: Path, loop: str) -> None:
    if loop == "eager" and sys.version_info < (3, 12):
        pytest.skip("eager tasks need Python 3.12")

    found = violations(run_batch(tmp_path, 0, range(8), loop=loop))

    assert not found, found


@pytest.mark.slow(nightly=True)
def test_comparison_finds_a_skipped_call(tmp_path: Path) -> None:
    results = run_batch(tmp_path, 0, range(30), has_bug=True)

    assert {"other calls", "fewer calls"} & {result.verdict for result in results}
