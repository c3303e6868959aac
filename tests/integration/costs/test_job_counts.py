"""Commits, round trips, lost claims and threads of jobs on PostgreSQL."""

from collections.abc import Callable
from typing import Any

import pytest

from benchmarks.app.jobs import counts


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("measure", counts.MEASURES)
def test_counts_stay_within_their_targets(measure: Any, new_postgres_url: Callable[[], str]) -> None:
    assert [count for count in measure(new_postgres_url) if count.value > count.maximum] == []
