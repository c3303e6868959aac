"""Repeat a timer after a restore: `python fire_timer.py STREAM OP_ID`."""

import getpass
import logging
import sys

from database import JOURNAL_LOCATION
from domain import seats

import journal

if __name__ == "__main__":
    logging.basicConfig(level="INFO")
    stream, op_id = sys.argv[1:]
    actor = getpass.getuser()
    with journal.open(JOURNAL_LOCATION, state=seats) as j:
        j.admin.fire_timer(stream, op_id, actor=actor, reason="restore")
