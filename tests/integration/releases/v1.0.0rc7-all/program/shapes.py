"""The shapes of three releases of an event type."""

from dataclasses import make_dataclass

import journal
from common import *


def sold(*fields):
    return make_dataclass("Sold", [("cents", int), *((name, int, 0) for name in fields)])


def is_refused(event_type):
    try:
        journal.open(LOCATION, events=event_type, **OPTIONS).close()
    except TypeError:
        return True
    return False


def start():
    for cents, event_type in [(1, sold("discount")), (2, sold("discount", "coupon")), (3, sold("coupon"))]:
        with journal.open(LOCATION, events=event_type, **OPTIONS) as j:
            j.append("till", event_type(cents), op_id=str(cents))
    kill()


def finish():
    return {"rename_is_refused": is_refused(sold("voucher")), "rollback_is_refused": is_refused(sold("discount"))}
