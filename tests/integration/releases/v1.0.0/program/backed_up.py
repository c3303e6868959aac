"""A journal that was once restored, and that has gone on working since its last backup.

`kept/` has that backup, and the logs since the earlier restore in each format. `finish` repeats every request and adds
its own lines to the logs, so it can continue either the journal or a confirmed restore of the backup.
"""

import shutil
from dataclasses import dataclass
from functools import partial

import journal
import structlog
from common import *

KEPT = Path("kept")


def render_plainly(_logger, _level, fields):
    """Return the message that a standard logger gets."""
    pairs = [f"{name}={value!r}" for name, value in fields.items() if name != "event"]
    return " ".join([fields["event"], *pairs])


RENDERERS = {
    "json": structlog.processors.JSONRenderer(),
    "console": structlog.dev.ConsoleRenderer(colors=True),
    "key-value": structlog.processors.KeyValueRenderer(),
    "logfmt": structlog.processors.LogfmtRenderer(),
    "plain": render_plainly,
}


class Logger:
    """Writes each line in every format."""

    def __init__(self):
        self.debug = lambda event, **fields: None
        self.info, self.warning, self.error = (partial(self.log, level) for level in ("info", "warning", "error"))

    def log(self, level, event, **fields):
        KEPT.mkdir(exist_ok=True)
        for name, render in RENDERERS.items():
            with (KEPT / f"{name}.log").open("a") as file:
                print(render(None, level, {"event": event, "level": level, **fields}), file=file)


@dataclass
class Letter:
    recipient: str = ""


def open_journal():
    return journal.open(LOCATION, events=Letter, logger=Logger(), **OPTIONS)


def intents(event):
    run = partial(send, f"letter to {event.data.recipient}")
    return [journal.Intent(event.effect_key("mail"), run=run, reconcile=find)]


def place(j, name):
    j.append("letters", Letter(name), op_id=name)


def add_payment(tx, name):
    tx.append("letters", Letter(f"the bank of {name}"))


def pay(j, name):
    j.execute(add_payment, name, key=f"payment of {name}")


def send_letters(j):
    assert j.recover("mailer", intents=intents, stream="letters", start="beginning").stopped is None


def start():
    with journal.open(LOCATION + "_original", events=Letter, **OPTIONS) as original:
        original.store.backup("first backup")
    journal.restore("first backup", LOCATION, clock=clock)
    j = open_journal()
    j.admin.confirm_restored(actor="ann", reason="restored", without_logs=True, look_up_for=0)

    place(j, "ann")
    pay(j, "ann")
    send_letters(j)
    place(j, "bob")
    j.store.backup("last backup")
    shutil.copy("last backup/data.mdb", KEPT / "backup.mdb")

    clock.advance(HOUR)
    pay(j, "bob")
    place(j, "eve")
    send_letters(j)
    kill()


def finish():
    j = open_journal()
    for name in ("ann", "bob", "eve", "joe"):
        place(j, name)
        pay(j, name)
    send_letters(j)
    j.close()
