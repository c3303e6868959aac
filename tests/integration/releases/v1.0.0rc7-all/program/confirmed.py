"""A restored journal that was confirmed, and has used the lost positions again."""

from backup import *


def start():
    write_original("copy")
    journal.restore("copy", LOCATION, clock=clock)
    j = open_journal()
    work(j, "lost")
    j.confirm_restored(without_logs=True)
    work(j, "confirmed")
    kill()
