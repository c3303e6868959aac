"""Events with sealed values, and the vault's table after a rotation. One subject is shredded."""

import base64
import sqlite3
from contextlib import closing
from dataclasses import dataclass

from sqlalchemy import create_engine

import journal
from common import *
from journal.contrib.vault import CannotRevealError, Sealed, ShreddedError, Vault

OLD_KEY, NEW_KEY = (base64.urlsafe_b64encode(letter * 32) for letter in (b"o", b"n"))
DATABASE = "first.db" if IS_FIRST_RUN else "second.db"
engine = create_engine(f"sqlite:///{DATABASE}")
vault = Vault(engine, [NEW_KEY])


@dataclass
class Invited:
    to: Sealed


def mail_everyone(j, subject):
    def intents(event):
        def mail():
            send(f"{subject} {vault.reveal(event.data.to)}")

        yield journal.Intent(event.effect_key(subject), mail, not_performed=CannotRevealError, permanent=ShreddedError)

    assert j.recover(subject, intents=intents, start="beginning").stopped is None


def submit(j, name, vault):
    j.append(name, Invited(vault.seal(name, f"{name}@example.org")), op_id="invited")


def start():
    j = journal.open(LOCATION, events=Invited, **OPTIONS)
    old_vault = Vault(engine, [OLD_KEY])
    old_vault.install()
    for name in ("ann", "bob"):
        old_vault.create(name)
        submit(j, name, old_vault)
    Vault(engine, [NEW_KEY, OLD_KEY]).rotate()
    mail_everyone(j, "invite")
    vault.shred("bob")
    with closing(sqlite3.connect(DATABASE)) as db:
        note("database", dump="\n".join(db.iterdump()))  # The fixture keeps no other file.
    kill()


def finish():
    j = journal.open(LOCATION, events=Invited, **OPTIONS)
    with closing(sqlite3.connect(DATABASE)) as db:
        db.executescript(next(each["dump"] for each in requests() if each["what"] == "database"))
    vault.check()
    submit(j, "ann", vault)  # A client's retry must seal the address to the same token.
    mail_everyone(j, "remind")
    j.close()
    engine.dispose()
