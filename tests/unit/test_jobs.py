from datetime import timedelta
from typing import Any

import pytest

from journal._core.jobs.states import TRANSITIONS, after_death
from journal._records import STATUSES
from recovery import Retry

TABLE = """
          pending    running    waiting    parked     completed  cancelled
queue     pending    -          -          pending    -          -
claim     running    -          running    -          -          -
complete  -          completed  -          -          -          -
wait      -          waiting    -          -          -          -
park      parked     parked     -          -          -          -
release   -          pending    -          -          -          cancelled
wake      pending    -          pending    pending    -          -
retry     -          -          -          pending    -          -
cancel    cancelled  cancelled  cancelled  cancelled  -          -
"""


def test_every_combination_of_event_and_status() -> None:
    rows = [[event, *(after.get(status, "-") for status in STATUSES)] for event, after in TRANSITIONS.items()]
    assert [list(STATUSES), *rows] == [line.split() for line in TABLE.strip().splitlines()]


@pytest.mark.parametrize(
    "deaths,failures,expected",
    [(0, 0, ("release", 0)), (1, 1, ("release", 1)), (2, 0, ("release", 1)), (3, 1, ("park", 2))],
)
def test_only_deaths_in_isolation_count(deaths: int, failures: int, expected: tuple[str, int]) -> None:
    assert after_death(deaths, failures, Retry(attempts=2)) == expected


def test_delay_grows_to_its_maximum() -> None:
    retry = Retry(initial=2, factor=3, maximum=timedelta(minutes=1), jitter=False)
    assert [retry.delay(failures, 0.9) for failures in (0, 1, 2, 4, 5, 10**6)] == [2, 2, 6, 54, 60, 60]
    assert Retry(initial=0).delay(10**6) == 0


def test_jitter_shortens_a_delay_by_at_most_half() -> None:
    assert [Retry().delay(4, random) for random in (0, 0.5, 1)] == [8, 6, 4]


@pytest.mark.parametrize(
    "name,value,error",
    [
        ("attempts", 0, ValueError),
        ("attempts", True, TypeError),
        ("factor", 0.5, ValueError),
        ("initial", timedelta(seconds=-1), ValueError),
        ("initial", "1", TypeError),
        ("maximum", float("nan"), ValueError),
        ("jitter", "no", TypeError),
    ],
)
def test_invalid_retry_option_is_rejected(name: str, value: Any, error: type[Exception]) -> None:
    with pytest.raises(error, match=name):
        Retry(**{name: value})
