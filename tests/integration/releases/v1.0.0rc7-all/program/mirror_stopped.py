"""A journal that has continued without its mirror."""

from mirror import *


def start():
    j = leave_an_open_charge()
    assert store_command("stop-mirror", LOCATION) == 0
    j.append("orders", {}, op_id="only in the journal")
    kill()


def finish():
    os.rename(LOCATION, "aside")  # A lossless restore would also refuse a journal that still exists.
    is_refused = store_command("restore", MIRROR, LOCATION, "--lossless") != 0
    os.rename("aside", LOCATION)
    return {"lossless_is_refused": is_refused, **continue_work("new")}
