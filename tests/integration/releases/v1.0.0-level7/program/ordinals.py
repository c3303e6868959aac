"""An event whose effects have ordinals. One has finished, and the process was killed in the other.

Their links are named after those ordinals. If they were ignored, the finished effect's old link would be left behind.
"""

from functools import partial

import journal
from common import *


def recover(j):
    def intents(event):
        for what in ("charge", "ship killed-after", "mail"):
            yield journal.Intent(event.effect_key(what), partial(perform, what), reconcile=find)

    return j.recover("orders", intents=intents, start="beginning")


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    j.append("order", "placed", op_id="order")
    run_until_it_hangs(partial(recover, j))
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        is_stopped = recover(j).stopped is not None
        return {"is stopped": is_stopped, "damage": [str(each) for each in j.store.verify(deep=True)]}
