from datetime import timedelta
from typing import Any

import pytest

from recovery import Retry


def test_delay_grows_to_its_maximum() -> None:
    retry = Retry(initial=2, factor=3, maximum=timedelta(minutes=1), jitter=False)
    assert [retry.delay(failures, 0.9) for failures in (0, 1, 2, 4, 5, 10**6)] == [2, 2, 6, 54, 60, 60]
    assert Retry(initial=0).delay(10**6) == 0


@pytest.mark.parametrize(
    "retry,seconds",
    [
        (Retry(), 60),
        (Retry(stuck_after=100), 60),
        (Retry(initial=timedelta(hours=2)), 7200),
        (Retry(initial=120, maximum=90), 90),
    ],
)
def test_longest_delay_defaults_to_a_minute_or_the_initial_delay(retry: Retry, seconds: int) -> None:
    assert retry.delay(100) == seconds


def test_jitter_shortens_a_delay_by_at_most_half() -> None:
    assert [Retry().delay(4, random) for random in (0, 0.5, 1)] == [8, 6, 4]


@pytest.mark.parametrize(
    "name,value,error",
    [
        ("stuck_after", 0, ValueError),
        ("stuck_after", True, TypeError),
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
