"""A backup, after which the original journal ran more effects. `finish` gets a journal that was restored from it."""

import journal
from common import *


def intents(committed):
    return [journal.Intent(committed.effect_key("mail"), run=lambda: send(committed.op_id), reconcile=find)]


def open_journal(location=LOCATION):
    return journal.open(location, grace=0, **OPTIONS)


def work(j, name):
    """Append an event, and run the effects as far as possible."""
    j.append("letters", {}, op_id=f"letter {name}")
    j.save_cursor("mailer", j.recover(j.cursor("mailer"), intents=intents, stream="letters"), stream="letters")


def write_original(directory):
    with open_journal(LOCATION + "_original") as j:
        work(j, "saved")
        if IS_POSTGRES:
            with transaction() as connection:
                j.enqueue(connection, "letters", {}, op_id="letter from the outbox")
        backup_head = j.store.backup(directory)
        clock.advance(HOUR)
        work(j, "lost")
        note("checkpoint", backup_head=int(backup_head), lost_cursor=int(j.cursor("mailer")))
    clock.advance(60)


def start():
    write_original("backup")
    kill()


def finish():
    j = open_journal()
    restored = j.admin.restored()
    if restored.confirmed_at is None:
        count = len(requests())
        work(j, "lost")
        assert len(requests()) == count, "an effect ran before the confirmation"
        j.admin.confirm_restored(actor="ann", reason="restored", without_logs=True, look_up_for=0)
    work(j, "new")
    j.close()
    return {"backup_head": restored.head, "was_confirmed": restored.confirmed_at is not None}
