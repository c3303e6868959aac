"""A restored journal that no process has opened."""

from backup import *


def start():
    write_original("copy")
    journal.restore("copy", LOCATION, clock=clock)
    kill()
