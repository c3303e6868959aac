"""The jobs of versions 0.4 and 0.5 after their migration. The app has opened the journal, but no job has run since."""

from jobs import *


def start():
    clock.advance(DAY)
    submit(call, "mail migrated again")
    kill()
