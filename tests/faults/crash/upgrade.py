"""Kill the upgrade of a large journal that has no links yet, and check that each attempt adds all of them or none.

Usage: python -m tests.faults.crash.upgrade lmdb|postgres [--effects 200000] [--kills 10] [--release DIRECTORY]

The earlier release writes the journal, through its store and in large commits, which is much faster than running the
effects. Its code comes from the Git history, unless you pass a checkout.
"""

import argparse
import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import journal
from journal._backends.lmdb.store import LmdbStore
from journal._base.format.records import LEVEL, LINKS_LEVEL
from journal._base.format.tables import LINKS
from tests.support import cli, postgres
from tests.support.interpreter import Interpreter

LAST_COMMIT_WITHOUT_LINKS = "04cd7a3e9"

FILL = """
import time
from msgspec.structs import replace
from journal._base.codec.keys import encode_key
from journal._base.format.records import FAILED, PRECEDING, OperationRecord, StoredEffectEvent
from journal._base.storage import Pending, Write

def records_of(number, position):
    key = ("charge", str(number).rjust(600 if number % 100 == 0 else 8, "0"))
    fields = {"key": encode_key(key), "event_position": position}
    failure = {"phase": FAILED, "proof": None, "reason": "permanent"} if number % 50 == 1 else {}
    return [
        replace(event, stream=f"customer-{number % 1000}", op_id=str(number)),
        replace(intent, **fields),
        replace(outcome, previous=PRECEDING, **fields, **failure),
    ]

with journal.open(location, create=True) as j:
    j.append("first", {"cents": 100}, op_id="1")
    j.recover("payments", intents=lambda _: [journal.Intent("first", lambda: "receipt", idempotent="forever")])
    log = [row.record for row in j._store.read_log(0, 10)]
    event, intent, outcome = [each for each in log if isinstance(each, (OperationRecord, StoredEffectEvent))]
    for first in range(1, effects, 1000):
        head, numbers = j._store.head(), range(first, min(first + 1000, effects))
        records = [each for number in numbers for each in records_of(number, head + 1 + 3 * (number - first))]
        pending = Pending(Write(records=records))
        j._store.commit(lambda: [pending], time.monotonic() + 60)
        assert not isinstance(pending.result, BaseException), pending.result
"""

MIGRATE = """
import sys
from journal._ops.locations import migrate
if "://" in sys.argv[1]:
    import journal._backends.postgres.migration
print("ready", flush=True)
migrate(sys.argv[1])
"""


class Local:
    last_kill = 0.9
    """The time of the last kill, as a share of the rehearsal's. An attempt that finishes spoils the later kills."""

    def __init__(self, directory):
        self.location = str(directory / "journal")

    def rehearse(self):
        with (
            start_upgrade(shutil.copytree(self.location, f"{self.location}-copy")) as process,
            timed("rehearsal") as took,
        ):
            process.wait()
        return took[0]

    def interrupt(self, process):
        process.kill()

    def level_and_links(self):
        with contextlib.closing(LmdbStore(self.location, readonly=True)) as store:
            return store.header.level, store.count(LINKS)


class Server:
    last_kill = 0.6  # The rehearsal is slower, because it is the first to read the new rows.

    def __init__(self):
        self._cluster = postgres.Cluster()
        self._cluster.start()
        self.location = postgres.with_schema(self._cluster.url, "journal")

    def rehearse(self):
        script = cli.run("store", "migrate", self.location, "--sql").stdout
        with timed("rehearsal") as took:
            postgres.sql(self.location, script.rstrip().removesuffix("COMMIT;") + "ROLLBACK;")
        return took[0]

    def interrupt(self, process):
        """Crash the server too, because it would finish the script without its client."""
        process.kill()
        self._cluster.stop()
        self._cluster.start()

    def level_and_links(self):
        query = "SELECT level, (SELECT count(*) FROM map WHERE substr(key, 1, 1) = %s) FROM header"
        return postgres.sql(self.location, query, LINKS)[0]


@contextlib.contextmanager
def timed(step):
    started, took = time.monotonic(), []
    yield took
    took.append(time.monotonic() - started)
    print(f"{step}: {took[0]:.1f} s", flush=True)


def start_upgrade(location):
    process = subprocess.Popen([sys.executable, "-c", MIGRATE, location], stdout=subprocess.PIPE)
    process.stdout.readline()
    return process


def check_out_release(directory):
    archive = subprocess.run(["git", "archive", LAST_COMMIT_WITHOUT_LINKS], capture_output=True, check=True).stdout
    directory.mkdir()
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    return directory


def run(store, release, effects, kills):
    before, after = (LINKS_LEVEL - 1, 0), (LEVEL, effects)
    with timed(f"writing {effects:,} effects"), contextlib.closing(Interpreter(release)) as old:
        old.run(f"location, effects = {store.location!r}, {effects}{FILL}")
    assert store.level_and_links() == before

    seconds = store.rehearse()
    for kill in range(1, kills + 1):
        delay = seconds * store.last_kill * kill / kills
        with start_upgrade(store.location) as process:
            time.sleep(delay)
            store.interrupt(process)
        state = store.level_and_links()
        print(f"killed after {delay:.1f} s: level {state[0]}, {state[1]:,} links", flush=True)
        assert state in (before, after)

    with start_upgrade(store.location) as process, timed("upgrade"):
        assert process.wait() == 0
    assert store.level_and_links() == after
    with timed("verification"):
        assert list(journal.verify(store.location)) == []


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--effects", type=int, default=200_000)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--release", type=Path, help="a checkout of a release without links")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        release = options.release or check_out_release(directory / "release")
        if options.store == "postgres":
            stack.enter_context(postgres.cluster_root())
        run(Server() if options.store == "postgres" else Local(directory), release, options.effects, options.kills)


if __name__ == "__main__":
    main()
