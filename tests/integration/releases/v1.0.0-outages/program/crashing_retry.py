"""A parked payout of a consumer, whose retry has killed three processes that called `recover` with its name.

The cursor's row has counted two of the deaths. It has no owner, and names the third process as its `successor`. If
that were forgotten, `finish` would make a fourth attempt, instead of waiting until an operator asks for one.
"""

from functools import partial

import journal
from common import *


def open_journal():
    return journal.open(LOCATION, grace=0, **OPTIONS)


def intents_for(run):
    return lambda event: [journal.Intent(event.effect_key("pay"), run, reconcile=find)]


def park_and_queue_retry():
    j = open_journal()
    position = j.append("payout", {}, op_id="1").position
    intents = intents_for(partial(perform, "pay refused"))
    with j.consumer("payouts", intents=intents, start="beginning", retry=journal.Retry(initial=HOUR)):
        until(lambda: any(cursor.reason == "failed" for cursor in j.admin.consumers()))
    j.admin.park_event("payouts", position, **OPERATOR)
    assert j.admin.retry_consumer("payouts", position=position, **OPERATOR)
    kill()


def die_in_retry():
    open_journal().recover("payouts", intents=intents_for(kill))


def run_in_child_until_killed(function):
    if os.fork() == 0:
        function()
        os._exit(1)
    _, status = os.wait()
    assert os.waitstatus_to_exitcode(status) == -signal.SIGKILL


def start():
    run_in_child_until_killed(park_and_queue_retry)
    for _ in range(2):
        run_in_child_until_killed(die_in_retry)
    die_in_retry()


def recover(j):
    settled = j.recover("payouts", intents=intents_for(partial(perform, "pay refused")))
    (cursor,) = j.admin.consumers()
    return {"ran": settled.ran, "kind": cursor.kind, "parked": [each.action for each in cursor.parked]}


def finish():
    with open_journal() as j:
        seen = {"after_crashes": recover(j)}
        j.admin.retry_consumer("payouts", position=j.find("payout", "1").position, **OPERATOR)
        seen["after_new_retry"] = recover(j)
    return seen
