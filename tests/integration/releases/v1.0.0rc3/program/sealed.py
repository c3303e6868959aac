"""Jobs that pass sealed values to an effect, and the vault's table after a rotation. One subject is shredded."""

import base64
import sqlite3
from contextlib import closing

from sqlalchemy import create_engine

import journal
from common import *
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault
from journal.testing import fast_forward

OLD_KEY, NEW_KEY = (base64.urlsafe_b64encode(letter * 32) for letter in (b"o", b"n"))
DATABASE = "first.db" if IS_FIRST_RUN else "second.db"
engine = create_engine(f"sqlite:///{DATABASE}")
vault = Vault(engine, [NEW_KEY])
app = journal.App(LOCATION, **OPTIONS)


@app.effect(not_performed=CannotRevealError, permanent=ShreddedError)
def mail(to: Sealed, subject: str) -> str:
    send(f"{subject} {vault.reveal(to)}")
    return "sent"


@app.handler
def invite(to: Sealed) -> str:
    try:
        mail(to, "invite")
        app.sleep("pause", HOUR)
        return mail(to, "remind")
    except journal.EffectFailedError:
        return "forgotten"


def submit(name, vault):
    invite.submit(vault.seal(name, f"{name}@example.org"), id=name)


def start():
    old_vault = Vault(engine, [OLD_KEY])
    old_vault.install()
    for name in ("ann", "bob"):
        old_vault.create(name)
        submit(name, old_vault)
    Vault(engine, [NEW_KEY, OLD_KEY]).rotate()
    app.recover()
    vault.shred("bob")
    with closing(sqlite3.connect(DATABASE)) as db:
        note("database", dump="\n".join(db.iterdump()))  # The fixture keeps no other file.
    kill()


def finish():
    with closing(sqlite3.connect(DATABASE)) as db:
        db.executescript(next(each["dump"] for each in requests() if each["what"] == "database"))
    vault.check()
    submit("ann", vault)  # A client's retry must seal the address to the same token.
    fast_forward(app, clock)
    app.close()
    engine.dispose()
