"""A backup, after which the original journal ran more effects. `finish` gets a journal that was restored from it."""

import journal
from common import *
from journal.testing import fast_forward

app = journal.App(LOCATION, **OPTIONS)


@app.effect
def mail(what: str) -> str:
    return send(what)


mail.reconcile(lambda: find())


@app.handler
def order(name: str) -> str:
    mail(f"confirm {name}")
    app.sleep("pack", HOUR)
    return mail(f"ship {name}")


def intents(committed):
    return [journal.Intent(committed.effect_key("mail"), run=lambda: send(committed.op_id), reconcile=as_lookup(find))]


def work(name):
    """Submit a job and append an event, and run both as far as possible."""
    j = app.journal
    order.submit(name, id=name)
    app.recover()
    j.append("letters", {}, op_id=f"letter {name}")
    j.save_cursor("mailer", j.recover(j.cursor("mailer"), intents=intents, stream="letters"), stream="letters")


def write_original(directory):
    with app.override(LOCATION + "_original"):
        work("saved")
        if IS_POSTGRES:
            with transaction() as connection:
                order.submit("outbox", id="outbox", connection=connection)
        backup_head = app.journal.backup(directory)
        clock.advance(HOUR)
        work("lost")
        note("checkpoint", backup_head=int(backup_head), lost_cursor=int(app.journal.cursor("mailer")))
    clock.advance(60)


def start():
    write_original("backup")
    kill()


def finish():
    restored = app.journal.restored()
    if restored.confirmed_at is None:
        count = len(requests())
        work("lost")
        assert len(requests()) == count, "an effect ran before the confirmation"
        app.journal.confirm_restored(look_up_for=0)
    work("new")
    fast_forward(app, clock)
    app.close()
    return {"backup_head": restored.head, "was_confirmed": restored.confirmed_at is not None}
