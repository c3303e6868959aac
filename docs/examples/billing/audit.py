"""Compare the journal with Stripe's own records.

Usage: `journal audit providers audit:app --since 25h`.
"""

from collections.abc import Iterator
from datetime import datetime

import stripe
from billing import app, charge

__all__ = ["app"]


@charge.audit
def list_charges(
    since: datetime, until: datetime
) -> Iterator[tuple[str | None, str]]:
    """Yield the key and the ID of each successful charge.

    localstripe can filter only by `gt`.
    """
    for found in stripe.Charge.list(
        created={"gt": int(since.timestamp())}, limit=100
    ).auto_paging_iter():
        if found.paid and found.created < until.timestamp():
            yield found.metadata.to_dict().get("key"), found.id
