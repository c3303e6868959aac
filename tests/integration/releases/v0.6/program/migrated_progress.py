"""The published values and held slots of version 0.5 after their migration. No job has run since."""

from progress import *


def start():
    clock.advance(DAY)
    app.journal.head()
    kill()
