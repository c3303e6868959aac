"""The effects that were shared through `request` alone now have `shared=True`."""

from common import LOCATION, OPTIONS, find, perform, send

import journal


def effect(event, action):
    key, what = event.effect_key(action), f"{action} {event.op_id}"
    return journal.Intent(key, lambda: perform(what), reconcile=find, request=event.data, shared=action != "charge")


def billing(event):
    return [effect(event, "invoice"), effect(event, "charge")]


def shipping(event):
    label = journal.Intent(event.effect_key("label"), lambda: send(f"label {event.op_id}"), reconcile=find)
    return [effect(event, "invoice"), label]


def stock(event):
    return [effect(event, "reserve"), effect(event, "reserve")]


def recover(j, intents):
    return j.recover(intents.__name__, intents=intents, start="beginning")


def finish():
    with journal.open(LOCATION, grace=0, **OPTIONS) as j:
        return {intents.__name__: recover(j, intents).stopped is None for intents in (shipping, billing, stock)}
