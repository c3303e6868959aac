"""Text formatting for the command line and the web interface."""

import pytest

from journal._base.codec.text import format_duration

SECOND = 1_000_000_000


@pytest.mark.parametrize(
    "nanoseconds, text",
    [
        (-5, "0 ms"),
        (1_500_000, "1.5 ms"),
        (999_999_999, "1 s"),
        (59 * SECOND, "59 s"),
        (60 * SECOND, "1 min"),
        (3_725 * SECOND, "1 h 2 min"),
        (86_405 * SECOND, "1 d"),
    ],
)
def test_duration_has_at_most_two_units(nanoseconds: int, text: str) -> None:
    assert format_duration(nanoseconds) == text
