from collections.abc import Callable

import pytest

from journal.testing import crashes


@pytest.fixture
def only_crash(monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Restrict `crash_points` to one crash, to save time. Zero is the last crash, and -1 the one before it.

    At crash 1 the first request is in transit, and at crash 2 it is delivered. Crashes 3 and 4 concern the second
    request.
    """

    def restrict(number: int) -> None:
        monkeypatch.setattr(crashes, "_choose", lambda points, _count: [number if number > 0 else len(points) + number])

    return restrict
