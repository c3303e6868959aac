"""An app with a reducer and `validate`. Only the stream of `bonus` has a snapshot, and no cursor covers all streams."""

import msgspec

import journal
from common import *


class Credited(msgspec.Struct, tag="credited"):
    cents: int


def validate(event, balance):
    if balance + event.cents < 0:
        raise ValueError("insufficient funds")


reducer = journal.Reducer(initial=int, apply=lambda balance, event: balance + event.cents, type=int)
app = journal.App(LOCATION, operation=Credited, state=reducer, validate=validate, **OPTIONS)


@app.effect
def mail(what: str) -> str:
    return send(what)


def process(name, event):
    mail(f"{name} {event.cents} started")
    if event.cents == 2:
        app.sleep("pause", HOUR)
    return mail(f"{name} {event.cents} ended")


@app.handler("ann")
def receipt(event: Credited) -> str:
    return process("receipt", event)


@app.handler("ann")
def statement(event: Credited) -> str:
    return process("statement", event)


@app.handler("bonus")
def bonus(event: Credited) -> str:
    return process("bonus", event)


@app.handler("fee")
def fee(event):
    return process("fee", event)


def credit(cents):
    app.journal.append("ann", Credited(cents), op_id=str(cents))
    bonus.submit(Credited(cents), id=str(cents))
    fee.submit(Credited(cents), id=str(cents))


def start():
    credit(1)
    app.recover()
    app.journal.compact("bonus", bonus.job("1").info().operation_position)
    app.journal.save_cursor("view", app.journal.head(), stream="ann")
    credit(2)
    app.recover()
    credit(3)
    kill()


def finish():
    credit(3)
    credit(4)
    app.recover()
    balances = {stream: app.journal.load(stream).state for stream in ("ann", "bonus", "fee")}
    app.close()
    return balances
