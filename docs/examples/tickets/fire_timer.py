"""Repeat a timer after a restore: `python fire_timer.py STREAM OP_ID`.

After a restore, run this for each lost event of a timer, and `rebuild.py` for
the table of sales. Also resend the HTTP request of each lost event whose ID
ends in `/hold`, `/checkout` or `/cancel`. A 503 response means that the seat
still lacks an earlier event, or that your request differs from the original.
"""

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
