"""A backup with snapshots and a backlog. `finish` gets a journal that was restored from it."""

import journal
import snapshots
from common import *


def start():
    with journal.open(LOCATION + "_original", create=True, state=snapshots.accounts, grace=0, **OPTIONS) as j:
        snapshots.fill(j)
        j.store.backup("backup")
    kill()


def finish():
    with snapshots.open_journal() as j:
        j.admin.confirm_restored(without_logs=True, look_up_for=0, **OPERATOR)
    return snapshots.finish()
