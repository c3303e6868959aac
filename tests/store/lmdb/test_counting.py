"""Counting skips through a long range of rows."""

from pathlib import Path

import pytest

import journal
from journal._base.format.tables import META
from tests.support.rows import commit


@pytest.mark.parametrize("count", [0, 3, 4, 11, 12, 13])
def test_count_is_exact_wherever_a_page_ends(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    monkeypatch.setattr("journal._backends.lmdb.store._COUNTED_ROWS", 4)
    prefixes = [META + b"x", META + b"y"]

    with journal.open(tmp_path, create=True) as j:
        commit(j, rows=[(prefix + bytes([number]), b"1") for prefix in prefixes for number in range(count)])

        assert [j._store.count(prefix) for prefix in prefixes] == [count, count]
