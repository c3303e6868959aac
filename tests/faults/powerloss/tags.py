"""The tag of the workload, and its check."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from journal import Journal, Tag
from tests.faults.powerloss.providers import STREAM
from tests.support.provider import KINDS


def _kind_of(event: object) -> str | None:
    """Return the kind of an order. The other events are strings."""
    return event["kind"] if isinstance(event, dict) else None


BY_KIND: Final = Tag("kind", object, _kind_of, past_compacted=(STREAM,))


def hidden_events(j: Journal) -> Iterator[str]:
    """Yield a violation for each value of the tag whose read differs from a scan of the orders.

    A read finds too few events if the disk has an event without its row, and a tag that counts as complete.
    """
    orders = list(j.read(STREAM, after=j.store.floor(STREAM)))
    for kind in KINDS:
        expected = [order.op_id for order in orders if order.data["kind"] == kind]
        found = [order.op_id for order in j.read(BY_KIND(kind))]
        if found != expected:
            yield f"the tag has the events {found} instead of {expected} for {kind!r}"
