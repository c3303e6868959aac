"""A restored journal with new records, and with a job that waits for the confirmation."""

from backup import *


def start():
    write_original("copy")
    journal.restore("copy", LOCATION, clock=clock)
    work("blocked")
    kill()
