"""The confirmed restore of version 0.7 after an upgrade. Its logged calls have been converted, and one is made again."""

from window import *


def start():
    clock.advance(DAY)
    work("mail logged")
    kill()
