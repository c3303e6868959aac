"""`Admin` loses no item between two of its pages or batches."""

import pytest

from journal import Committed, Intent, Journal
from tests.support.operators import BY
from tests.support.small_pages import NAMES, PAGE_SIZE
from tests.support.stubs import Stub

pytestmark = pytest.mark.usefixtures("small_pages")

ORDERS = [(name, name) for name in NAMES]


@pytest.mark.lmdb
def test_every_refusal_is_listed(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    def intents(event: Committed) -> list[Intent]:
        return [Intent(event.op_id, Stub(PermissionError()), idempotent="forever", permanent=PermissionError)]

    j.append_all("orders", ORDERS)
    j.recover("mailer", intents=intents, start="beginning")
    monkeypatch.setattr("journal._base.storage.PAGE_BYTES_MAX", 1)

    assert sorted(str(each.record.key) for each in j.admin.attention(failed=True)) == NAMES


def test_timeline_searches_every_stream(j: Journal) -> None:
    positions = [j.append(name, 1, op_id="order").position for name in NAMES]

    assert [entry.position for entry in j.admin.timeline("order")] == positions


def test_every_event_of_a_stream_is_erased(j: Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.log.reading.envelopes.__defaults__", (PAGE_SIZE,))
    j.append_all("ann", ORDERS)

    assert j.admin.erase_stream("ann", **BY) == len(NAMES)
