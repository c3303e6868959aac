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
from journal.testing import fast_forward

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


app = journal.App(LOCATION, events=Letter, logger=Logger(), **OPTIONS)


@app.effect
def mail(what: str) -> str:
    return send(what)


mail.reconcile(lambda: find())


@app.handler
def order(name: str) -> str:
    mail(f"confirm {name}")
    app.wait_for("payment")
    return mail(f"ship {name}")


def intents(event):
    run = partial(send, f"letter to {event.data.recipient}")
    return [journal.Intent(event.effect_key("mail"), run=run, reconcile=as_lookup(find))]


def place(name):
    order.submit(name, id=name)
    app.journal.append("letters", Letter(name), op_id=name)
    app.recover()


def pay(name):
    order.job(name).deliver("payment", id=f"payment of {name}")
    app.recover()


def send_letters():
    assert app.journal.recover("mailer", intents=intents, stream="letters", start="beginning").stopped is None


def start():
    with journal.open(LOCATION + "_original", events=Letter, **OPTIONS) as original:
        original.backup("first backup")
    journal.restore("first backup", LOCATION, clock=clock)
    app.journal.confirm_restored(look_up_for=0)

    place("ann")
    pay("ann")
    send_letters()
    place("bob")
    app.journal.backup("last backup")
    shutil.copy("last backup/data.mdb", KEPT / "backup.mdb")

    clock.advance(HOUR)
    pay("bob")
    place("eve")
    send_letters()
    kill()


def finish():
    for name in ("ann", "bob", "eve", "joe"):
        place(name)
        pay(name)
    send_letters()
    fast_forward(app, clock)
    app.close()
