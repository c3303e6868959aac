"""A restored journal with new records, and with an effect that waits for the confirmation."""

from backup import *


def start():
    write_original("copy")
    journal.restore("copy", LOCATION, clock=clock)
    j = open_journal()
    work(j, "blocked")
    kill()
