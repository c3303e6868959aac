"""The mirror of a journal with snapshots and an interrupted effect. `finish` only uses the mirror."""

import shutil

import journal
import snapshots
from common import *

MIRROR = "kept"


def start():
    Path(MIRROR).mkdir()
    j = journal.open(LOCATION, create=True, mirror=MIRROR, state=snapshots.accounts, grace=0, **OPTIONS)
    snapshots.fill(j)
    run_until_it_hangs(lambda: snapshots.send_statements(j))
    kill()


def finish():
    shutil.rmtree(LOCATION)
    journal.restore(MIRROR, LOCATION, lossless=True, clock=clock)
    return snapshots.finish()
