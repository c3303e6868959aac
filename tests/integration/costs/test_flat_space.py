"""A service that calls `forget_events` daily stops growing. The benchmark `forget` measures the bytes over 100 days."""

from collections.abc import Callable
from pathlib import Path

import lmdb
import pytest

from benchmarks.scale.forget import LAYOUTS, Sender
from tests.support.postgres import sql

BODIES = [{"order": 1}]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_number_of_rows_stops_growing_on_lmdb(tmp_path: Path, layout: str) -> None:
    def rows_after(days: int) -> int:
        sender = Sender(tmp_path / str(days), layout, BODIES)
        with sender.j:
            sender.run_days(days, 25)
        with lmdb.open(str(tmp_path / str(days)), readonly=True, lib_version=0) as environment:
            return int(environment.stat()["entries"])

    assert rows_after(16) == rows_after(8)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_number_of_rows_stops_growing_on_postgres(new_postgres_url: Callable[[], str], layout: str) -> None:
    url = new_postgres_url()
    count_rows = "SELECT (SELECT count(*) FROM log), (SELECT count(*) FROM map)"
    sender = Sender(url, layout, BODIES)
    with sender.j:
        sender.run_days(8, 25)
        early = sql(url, count_rows)
        sender.run_days(4, 25)

    assert sql(url, count_rows) == early
