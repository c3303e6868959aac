"""A journal whose mirror is switching files, and has one commit that the journal still lacks."""

import shutil
import subprocess

import journal
from common import *

MIRROR = "kept"
PADDING = "x" * 20_000
# Each snapshot replaces the last one, so the mirror grows faster than the journal.
PAGE = journal.Reducer(str, lambda state, event: state + "x" if state else PADDING, str, prefix="page", snapshot_every=1)


def open_journal():
    return journal.open(LOCATION, mirror=MIRROR, state=PAGE, grace=0, **OPTIONS)


def store_command(*arguments):
    return subprocess.run([sys.executable, "-m", "journal", "store", *arguments]).returncode


def intents(event):
    return [journal.Intent(event.effect_key("charge"), lambda: perform(f"charge {event.op_id}"), reconcile=find)]


def charge(j):
    return j.recover("charges", stream="orders", intents=intents, start="beginning")


def leave_an_open_charge():
    Path(MIRROR).mkdir()
    store_command("migrate", "--create", LOCATION)
    j = open_journal()
    for name in ("paid", "killed-after", "backlog"):
        j.append("orders", {}, op_id=name)
    run_until_it_hangs(lambda: charge(j))
    return j


def has_frames(name):
    return bool(Path(MIRROR, name).read_bytes()[4096:].strip(b"\0"))


def start():
    j = leave_an_open_charge()
    for number in range(20):
        j.append("files", PADDING, op_id=str(number))
    edits = 0
    while not (has_frames("mirror.0") and has_frames("mirror.1")):
        edits += 1
        j.append("page", {}, op_id=str(edits))
    # This is the state after a crash between the mirror's flush and the journal's commit.
    shutil.copy(Path(LOCATION, "data.mdb"), "earlier.mdb")
    j.append("orders", {}, op_id="only in the mirror")
    os.replace("earlier.mdb", Path(LOCATION, "data.mdb"))
    kill()


def continue_work(new_order):
    with open_journal() as j:
        j.append("orders", {}, op_id=new_order)
        assert charge(j).stopped is None
        return {
            "orders": [event.op_id for event in j.read("orders")],
            "files": sum(event.data == PADDING for event in j.read("files")),
            "page": len(j.load("page").state),
        }


def restore_and_continue():
    shutil.rmtree(LOCATION)
    journal.restore(MIRROR, LOCATION, lossless=True, clock=clock)
    return continue_work("after the loss")


def finish():
    assert store_command("start-mirror", LOCATION, MIRROR) == 0  # A test has moved both directories.
    return [continue_work("new"), restore_and_continue()]
