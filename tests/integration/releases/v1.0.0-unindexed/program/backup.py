"""A backup of `orders`. `finish` gets a journal that was restored from it."""

import orders
from common import *


def start():
    j = orders.open_journal(LOCATION + "_original", create=True)
    orders.fill(j)
    j.store.backup("backup")
    kill()


def finish():
    with orders.open_journal() as j:
        j.admin.confirm_restored(without_logs=True, look_up_for=0, **OPERATOR)
    return orders.finish()
