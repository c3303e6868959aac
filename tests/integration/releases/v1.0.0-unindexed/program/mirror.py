"""The mirror of `orders`. `finish` only uses the mirror."""

import shutil

import journal
import orders
from common import *

MIRROR = "kept"


def start():
    Path(MIRROR).mkdir()
    orders.fill(orders.open_journal(create=True, mirror=MIRROR))
    kill()


def finish():
    shutil.rmtree(LOCATION)
    journal.restore(MIRROR, LOCATION, lossless=True, clock=clock)
    return orders.finish()
