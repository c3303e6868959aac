"""Two cursors of `recover` with a failure that only their own rows describe.

"payouts" has stopped at a named provider, which a status can only name because of the failure's `provider`. In "mails",
`intents` has raised in the retry of a parked event, so no effect's record has the error.
"""

import journal
from common import *

ERROR = "no template"


def pay(event):
    run = lambda: perform(f"pay {event.op_id}")
    return [journal.Intent(event.effect_key("pay"), run, reconcile=find, provider="bank")]


def mail(event):
    return [journal.Intent(event.effect_key("mail"), lambda: perform(f"mail {event.op_id}"), reconcile=find)]


def broken_mail(event):
    raise LookupError(ERROR)


def recover(j, name, intents):
    return j.recover(name, intents=intents, stream=name, start="beginning")


def describe(j):
    cursors = {cursor.name: cursor for cursor in j.admin.consumers()}
    return {
        "failing_providers": [outage.provider for outage in cursors["payouts"].outages],
        "parked": [[each.action, ERROR in (each.error or "")] for each in cursors["mails"].parked],
    }


def start():
    j = journal.open(LOCATION, create=True, grace=0, **OPTIONS)
    for op_id in ("refused", "behind"):
        j.append("payouts", {}, op_id=op_id)
    for _ in range(2):
        assert recover(j, "payouts", pay).stopped.reason == "failed"

    position = j.append("mails", {}, op_id="refused").position
    assert recover(j, "mails", mail).stopped.reason == "failed"
    j.admin.park_event("mails", position, **OPERATOR)
    assert j.admin.retry_consumer("mails", position=position, **OPERATOR)
    recover(j, "mails", broken_mail)
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        seen = {"before": describe(j)}
        j.admin.retry_consumer("mails", position=j.find("mails", "refused").position, **OPERATOR)
        assert recover(j, "payouts", pay).stopped is None
        assert recover(j, "mails", mail).stopped is None
        seen["after"] = describe(j)
    return seen
