"""Events that aren't ready, stored with the reason "waiting" by a consumer with concurrency, a single worker and `recover`.

If the reason were forgotten, the status before the restart would show failures. If `WaitingCounts.not_ready` were
forgotten, it would only count the first 250 of the concurrent consumer's events. The time of a cursor's next poll comes
from its `not_before`.
"""

from functools import partial

import journal
from common import *

TENANTS = [f"tenant {number:03}" for number in range(260)]


def intents(j, name, event):
    def send_step(step):
        what = f"{name} {step} {event.stream} {event.op_id}"
        return journal.Intent(event.effect_key(name, step), partial(perform_idempotently, what), idempotent="forever")

    def poll():
        if IS_FIRST_RUN:
            raise journal.RetryAfter(HOUR)
        return "ready"

    if event.stream != TENANTS[0]:  # The other tenants only wait, which keeps the journal small.
        poll()
        return
    yield send_step("create")
    j.step(event.effect_key(name, "ready"), poll)
    yield send_step("mail")


def consumer(j, name, concurrency):
    steps = partial(intents, j, name)
    return j.consumer(name, intents=steps, start="beginning", concurrency=concurrency, stop_process=False)


def recover(j):
    return j.recover("nightly", intents=partial(intents, j, "nightly"), start="beginning")


def waits(j):
    return {
        each.name: {
            "not_ready": each.not_ready,
            "behind": each.behind_not_ready,
            "failed": each.blocked_groups,
            "reason": each.reason,
            "has_next_poll": each.retry_at is not None,
        }
        for each in j.admin.consumers()
    }


def counts(j):
    return {name: each["not_ready"] for name, each in waits(j).items()}


def start():
    clock.advance(DAY)  # In the second run, no poll is overdue yet.
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for tenant in TENANTS:
        j.append(tenant, "signed up", op_id="sign-up")
    j.append(TENANTS[0], "upgraded", op_id="upgrade")
    assert recover(j).stopped.reason == "waiting"
    with consumer(j, "single", 1):
        until(lambda: counts(j).get("single") == 1)
        with consumer(j, "concurrent", 4):
            until(lambda: counts(j).get("concurrent") == len(TENANTS) and waits(j)["concurrent"]["behind"] == 1)
            kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"waits": waits(j), "needs_operator": j.admin.status().needs_operator}
        last = j.find(TENANTS[0], "upgrade").position
        assert recover(j).stopped is None
        for name, concurrency in (("single", 1), ("concurrent", 4)):
            with consumer(j, name, concurrency):
                j.wait_for_cursor(name, last, timeout=60)
        seen["waits_after"] = waits(j)
    return seen
