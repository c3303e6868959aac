"""A restored journal with the digests of its lost requests, of which one may differ and another must not."""

import logging

import journal
from common import *


def pay(tx, name):
    tx.append("wages", {"to": name, "cents": 100.0})


def intents(event):
    name = event.data["to"]
    return [journal.Intent(event.effect_key("pay"), lambda: send(f"pay {name}"), reconcile=find, request=name)]


def start():
    logging.basicConfig(filename="old.log", level="INFO")
    with journal.open("live", grace=0, **OPTIONS) as live:
        live.append("company", {"to": "nobody"}, op_id="founded")
        live.backup("backup")
        live.append("wages", {"to": "ann", "at": 1}, op_id="allowed")
        live.execute(pay, "bob", key="equal")
        live.append("wages", {"to": "cy", "at": 1}, op_id="refused")
        assert live.recover(0, intents=intents, stream="wages").ran == 3

    journal.restore("backup", LOCATION, **OPTIONS)
    j = journal.open(LOCATION, grace=0, **OPTIONS)
    j.append("wages", {"to": "ann", "at": 2}, op_id="allowed")
    j.confirm_restored(logs=["old.log"], trust_lookups=True, ignore_changes=["event"])
    kill()


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        j.execute(pay, "bob", key="equal")
        j.append("wages", {"to": "cy", "at": 2}, op_id="refused")
        settled = j.recover(0, intents=intents, stream="wages")
    return {"reconciled": settled.reconciled, "stop": [settled.stopped.op_id, settled.stopped.reason]}
