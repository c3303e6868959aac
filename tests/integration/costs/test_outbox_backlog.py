"""What a write reads while the entries of other streams wait in the outbox."""

from collections import Counter

import pytest

import journal
from journal._engine.log import outbox_search
from tests.support.postgres import connect

pytestmark = pytest.mark.postgres


@pytest.mark.parametrize("page_rows", [100, 4096], ids=["several pages", "one page"])
def test_later_appends_read_only_the_new_entries_of_a_backlog(
    postgres_url: str, postgres_server: str, counts: Counter[str], monkeypatch: pytest.MonkeyPatch, page_rows: int
) -> None:
    def enqueue(numbers: range) -> None:
        with connect(postgres_server) as connection, connection.transaction():
            for number in numbers:
                j.enqueue(connection, f"order-{number}", "placed", op_id="placed")

    def append(stream: str) -> Counter[str]:
        counts.clear()
        j.append(stream, "visited", op_id="visited")
        return counts.copy()

    monkeypatch.setattr(outbox_search, "SEARCH_ROWS", page_rows)
    with journal.open(postgres_url, create=True) as j:
        enqueue(range(500))
        first, second = append("visit-1"), append("visit-2")
        enqueue(range(500, 700))
        third, fourth = append("visit-3"), append("visit-4")

    assert second["received_bytes"] < first["received_bytes"] / 50
    assert third["received_bytes"] < first["received_bytes"] * 0.6
    assert fourth == second
