"""The jobs of version 0.4 after their migration. The app has opened the journal, but no job has run since."""

from jobs import *


def start():
    clock.advance(DAY)
    submit(call, "mail migrated")
    kill()
