"""Behaviour that depends on the state of the interpreter: imports at a fork, and `python -O`."""

import subprocess
import sys
from pathlib import Path

from tests.support.platforms import needs_fork

FIRST_USE = """
import contextlib, dataclasses, datetime, decimal, logging, sys
import pydantic
import journal
from journal._base.support import imports

class Model(pydantic.BaseModel):
    at: datetime.date

@dataclasses.dataclass
class Plain:
    total: decimal.Decimal

logging.basicConfig(level=logging.DEBUG, filename="log")
unprotected = set()
sys.addaudithook(lambda event, args: event == "import" and not imports._lock._is_owned() and unprotected.add(args[0]))
with journal.open("j", create=True, events=Model | Plain, state=journal.Reducer(int, lambda n, _: n + 1, int)) as j:
    j.append_all("s", [("1", Model(at=datetime.date.min)), ("2", Plain(decimal.Decimal(1)))])
    intents = lambda c: [journal.Intent(c.op_id, lambda: 1 / 0, reconcile=str, request=c.data)]
    for _ in range(2):
        j.recover(0, intents=intents, concurrency=2)
    j.store.compact("s", 1, past_effects=["1"]), list(j.store.verify(deep=True))
    j.store.backup("backup"), j.store.vacuum()
    with j.consumer("mail", intents=intents, concurrency=2, start="end"):
        j.admin.status(), j.cron("t", Model(at=datetime.date.min), "0 0 1 1 *", "UTC", name="year")
journal.restore("backup", "restored"), list(journal.verify("restored"))
# Forks wait for these two imports under other locks.
print(sorted(unprotected - {"lmdb._envid", "pydantic.type_adapter"}))
"""

WITHOUT_IMPORTS = """
import asyncio, logging, sys
import journal

open_async = journal.open_async
import lmdb._envid
with journal.open("j", create=True) as j, j.consumer("first", intents=lambda _: [], concurrency=2):
    pass
sys.meta_path.clear()  # Every further import fails, as it can after a deployment or without a free file descriptor.

async def mail():
    async with open_async("j") as j:
        await j.effect("async", run=lambda: "sent", reconcile=lambda: None)

logging.basicConfig(level=logging.INFO, stream=sys.stdout)
with journal.open("j") as j:
    j.effect("sync", run=lambda: "sent", reconcile=lambda: None)
    with j.consumer("mail", intents=lambda _: [journal.Intent("consumer", lambda: "sent")], concurrency=2):
        j.wait_for_cursor("mail", j.append("orders", 1, op_id="1").position)
asyncio.run(mail())
"""

FORK_DURING_FIRST_OPEN = """
import journal
import faulthandler, os, sys, threading, warnings

faulthandler.dump_traceback_later(120, exit=True)
warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
importing, forking = threading.Event(), threading.Event()
os.register_at_fork(before=forking.set)

def pause_at_psycopg(event, arguments):
    if event == "import" and arguments[0] == "psycopg":
        importing.set()
        forking.wait()

def append(op_id):
    with journal.open(sys.argv[1], create=True) as j:
        j.append("orders", 1, op_id=op_id)

sys.addaudithook(pause_at_psycopg)
opener = threading.Thread(target=append, args=["parent"])
opener.start()
importing.wait()
if os.fork() == 0:
    append("child")
    os._exit(0)
opener.join()
os.wait()
with journal.open(sys.argv[1]) as j:
    print(*sorted(event.op_id for event in j.read("orders")))
"""

OPTIMIZED = """
import asyncio, journal

async def main():
    async with journal.open_async("j", create=True) as a:
        try:
            await anext(a.read(after=999))
        except journal.errors.InvalidCursorError:
            print("rejected")

asyncio.run(main())
"""


def test_forks_wait_for_every_import_of_a_first_use(tmp_path: Path) -> None:
    """A child that is forked while another thread imports a module deadlocks when it needs that module."""
    assert subprocess.check_output([sys.executable, "-c", FIRST_USE], cwd=tmp_path, text=True) == "[]\n"


@needs_fork
def test_fork_during_the_first_open_on_postgres_does_not_deadlock_with_logging(postgres_url: str) -> None:
    """Importing psycopg needs the lock of `logging`, so a fork must not hold that while it waits for the import."""
    command = [sys.executable, "-c", FORK_DURING_FIRST_OPEN, postgres_url]

    program = subprocess.run(command, capture_output=True, text=True, check=False)

    assert program.stdout == "child parent\n", program.stderr
    assert "Exception ignored" not in program.stderr


def test_outcomes_are_recorded_and_logged_if_imports_fail(tmp_path: Path) -> None:
    lines = subprocess.check_output([sys.executable, "-c", WITHOUT_IMPORTS], cwd=tmp_path, text=True)

    assert lines.count("effect_accepted") == 3


def test_cursor_is_checked_without_assertions(tmp_path: Path) -> None:
    assert subprocess.check_output([sys.executable, "-O", "-c", OPTIMIZED], cwd=tmp_path, text=True) == "rejected\n"
