"""The log lines of lost work, with which a later version has to confirm the restore."""

from families import *


def start():
    lose_work()
    note("log", text=Path("old.log").read_text())
    kill()


def finish():
    Path("kept.log").write_text(next(each["text"] for each in requests() if each["what"] == "log"))
    app.journal.confirm_restored(logs=["kept.log"])
    write_letter()
    work(batch, "held")
    work(invoice, "accepted")
    seen = {"held": held_jobs(), "letter": app.journal.record("letter\n100%").reason}
    invoice.job("accepted").retry(accept_changes=True)
    Admin(app.journal).cancel("repayment", "held", force=True, **OPERATOR)
    fast_forward(app, clock)
    app.close()
    return seen
