"""A rule across streams, which only a tag enforces: each coupon is redeemed once.

The requests of a group compete for the group's two coupons. A release that lacks the tag has already redeemed the
first.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from journal import Committed, Journal, Refused, Tag, Transaction
from tests.faults.chaos.shop import notices


@dataclass
class Redeemed:
    id: str
    code: str


class NoCouponLeft(Refused):
    """Raised if all coupons of a group have been redeemed."""


BY_CODE: Final = Tag("coupon", Redeemed, lambda event: event.code, past_compacted=[notices.PREFIX])


def codes_of(name: str) -> tuple[str, str]:
    """Return the coupons for a name such as `coupon-7-2`, whose group is `coupon-7`."""
    group = name.rpartition("-")[0]
    return f"{group}/first", f"{group}/second"


def redeem(tx: Transaction, name: str) -> None:
    """Append to a stream that no other command uses, so that a stream's guard cannot enforce the rule."""
    for code in codes_of(name):
        if not tx.read(BY_CODE(code), limit=1):
            tx.append(f"coupons-{name}", Redeemed(name, code))
            return
    raise NoCouponLeft(name)


def redeem_first(journal: Journal, name: str) -> None:
    """Redeem a new group's first coupon with a plain append, which needs no tag."""
    code, _ = codes_of(name)
    journal.append(f"coupons-{name}", Redeemed(name, code), op_id=name)


def violations(journal: Journal, events: list[Committed], *, is_final: bool) -> Iterator[str]:
    """Check that each coupon has one event, and that the tag finds it."""
    holders = defaultdict(list)
    for event in events:
        if isinstance(event.data, Redeemed):
            holders[event.data.code].append(event.data.id)
    for code, names in holders.items():
        if len(names) > 1:
            yield f"coupon {code} was redeemed more than once: {names}"
        tagged = [event.data.id for event in journal.read(BY_CODE(code))]
        if tagged != names:
            yield f"the tag has {tagged} instead of {names} for coupon {code}"
        _, second = codes_of(names[0])
        if is_final and second not in holders:
            yield f"coupon {second} was refused although it was free"
