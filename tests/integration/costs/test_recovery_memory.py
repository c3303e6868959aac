"""The memory that `recover` allocates."""

import tracemalloc
from pathlib import Path

import pytest

import journal


def intents(committed: journal.Committed) -> list[journal.Intent]:
    return [journal.Intent(committed.effect_key("charge", 0), run=lambda: "receipt", reconcile=lambda: None)]


def peak_bytes(path: Path, operations: int) -> int:
    with journal.open(path, create=True) as j:
        j.append_all("orders", [(str(number), "x" * 10_000) for number in range(operations)])
        tracemalloc.start()
        try:
            j.recover(0, intents=intents)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()


@pytest.mark.slow
def test_memory_of_recovery_does_not_grow_with_the_log(tmp_path: Path) -> None:
    few, many = (peak_bytes(tmp_path / str(operations), operations) for operations in (600, 2_400))

    assert many < 2 * few
