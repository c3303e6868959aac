"""The jobs of versions 0.4 to 0.6 after an upgrade. The app has opened the journal, but no job has run since."""

from jobs import *


def start():
    clock.advance(DAY)
    submit(call, "mail upgraded to 0.7")
    kill()
