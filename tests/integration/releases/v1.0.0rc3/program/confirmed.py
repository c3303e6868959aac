"""A restored journal that was confirmed, and has used the lost positions again."""

from backup import *


def start():
    write_original("copy")
    journal.restore("copy", LOCATION, clock=clock)
    work("lost")
    app.journal.confirm_restored()
    work("confirmed")
    kill()
