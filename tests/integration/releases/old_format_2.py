"""A program of `test_old_formats.py`, which leaves a journal of format 2 with every kind of record and row.

Usage: python old_format_2.py LOCATION
"""

import contextlib
import sys
import time

import journal


def time_out():
    raise TimeoutError


total = journal.Reducer(initial=lambda: 0, apply=lambda total, event: total + event["cents"], type=int)
with journal.open(sys.argv[1], state=total) as j:
    for key in ("pruned", ("pruned", 7), "forgotten"):
        j.run_effect(key, lambda: "sent")
    j.prune_effects(settled_before=time.time_ns())
    j.step("coupon", lambda: "old")
    with contextlib.suppress(TimeoutError):
        j.run_effect("timed-out", time_out)

    j.append("compacted", {"cents": 1000}, op_id="before-reset")
    j.reset("compacted")
    for cents in (1, 2):
        j.compact("compacted", j.append("compacted", {"cents": cents}, op_id=str(cents)).position)
    j.append("compacted", {"cents": 4}, op_id="4")
    j.append("whole", {"cents": 8}, op_id="8")
