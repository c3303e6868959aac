"""The service of version 0.7 after an upgrade. The app has recorded its shapes, but no job has run since."""

from service import *


def start():
    clock.advance(DAY)
    app.journal.head()
    kill()
