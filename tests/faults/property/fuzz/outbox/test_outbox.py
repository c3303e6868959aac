"""A short campaign. Use `python -m tests.faults.property.fuzz.outbox` for a long one."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.faults.property.fuzz.outbox.campaign import run

pytestmark = [pytest.mark.slow, pytest.mark.postgres]


def test_hostile_entries_are_admitted_or_refused_and_break_no_tool(
    new_postgres_url: Callable[[], str], tmp_path: Path
) -> None:
    counts = run(new_postgres_url(), new_postgres_url(), tmp_path, count=300, seed=1)

    assert counts["hostile and admitted"] > 30
    assert counts["the entry is malformed"] > 30
