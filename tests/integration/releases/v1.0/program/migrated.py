"""The jobs of version 0.7 after an upgrade. The app has opened the journal, but no job has run since."""

from jobs import *


def start():
    clock.advance(DAY)
    submit(call, "mail upgraded to 1.0")
    kill()
