"""The commands of docs/internals/format.md upgrade the journals of old commits, whose programs died in a charge."""

import json
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from functools import partial
from pathlib import Path
from textwrap import dedent

import pytest

import journal
from journal.errors import EffectPrunedError, JournalUnavailableError, StateErasedError
from tests.integration.docs.pages import ROOT, read_blocks
from tests.support import programs
from tests.support.golden import DATA
from tests.support.releases import WITH_JOBS, Fixture

pytestmark = [
    pytest.mark.slow(nightly=True),
    pytest.mark.needs("git history"),
    pytest.mark.not_on("win32", reason="the commands need bash, and the program sends itself SIGKILL"),
]

PAGE = ROOT / "docs" / "internals" / "format.md"
HERE = Path(__file__).parent
CONVERTER = HERE / "convert"
MIGRATED = {3: "67383f34", 4: "1e61b4bd", 5: "da74d8a4", 6: "6de086fe", 7: "aa5dfe8f"}
WRITERS = {1: "7078c1dc", 2: "4d9a6ba9", **MIGRATED, 8: "4d3df053"}
"""For each format, a commit that writes it."""
KILLED = -signal.SIGKILL


def run(command, directory, status=0, **variables):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path} | {name: str(value) for name, value in variables.items()}
    done = subprocess.run(
        command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert done.returncode == status, done.stdout + done.stderr
    return done.stdout + done.stderr


def documented(start):
    (script,) = [block.text for block in read_blocks(PAGE) if block.text.startswith(start)]
    return script


def migrations_from(old_format):
    """Return the page's commands, without the calls of `old` that come before the format's row in the table."""
    script = documented("old 1e61b4bd migrate")
    for row, commit in re.findall(r"^\| (\d) \| `(\w+)` \|", PAGE.read_text(), re.MULTILINE):
        if int(row) < old_format:
            script = re.sub(rf"^old {commit} .*\n", "", script, flags=re.MULTILINE)
    return script


class Upgrade:
    """An old journal, the bank's ledger, and an operator's shell in this clone."""

    def __init__(self, work, old_format, location=None):
        self.work, self.location, self.new = work, location or str(work / "old"), work / "new"
        self.ledger = work / "ledger"
        self._code = programs.extract_library(ROOT, WRITERS[old_format], work / "code")

    def run_old(self, program, *arguments, status=0):
        run([sys.executable, HERE / program, *arguments], self.work, status, PYTHONPATH=self._code)

    def kill_shop(self):
        self.run_old("old_shop.py", "start", self.location, self.ledger, status=KILLED)

    def shell(self, script, status=0, **variables):
        variables = {"LOCATION": self.location, "NEW": self.new, "TMPDIR": self.work} | variables
        return run(["bash", "-c", documented("old()") + script], ROOT, status, **variables)

    def convert(self, options="", status=0):
        return self.shell(f"{documented('convert ').strip()} {options}", status)

    def requests(self):
        return [tuple(line.split()) for line in self.ledger.read_text().splitlines()]

    def check_shop(self, location, *, has_idempotency_keys=True):
        """Let this version finish the shop's work, and check that the bank has charged each order once."""
        before = len(self.requests())
        printed = run([sys.executable, HERE / "old_shop.py", "finish", location, self.ledger], self.work)
        (report,) = [json.loads(line) for line in printed.splitlines() if line.startswith('{"charged"')]

        stops = {"charged": None, "unsent": None, "unknown": "uncertain"}
        stops["idempotent"] = None if has_idempotency_keys else "conflict"
        assert report == {
            stream: {"cents": [100, 200, 300, 400, 500], "resumed_at": f"{stream}-2", "stopped": stopped}
            for stream, stopped in stops.items()
        }
        expected = ["charged-4", "charged-5", "unsent-3", "unsent-4", "unsent-5"]
        if has_idempotency_keys:
            expected += ["idempotent-3", "idempotent-4", "idempotent-5"]
        assert Counter(order for order, _key in self.requests()[before:]) == Counter(expected)
        # The bank ignores the one repeat only if it has the idempotency key that the old commit sent.
        assert len(set(self.requests())) == len(dict(self.requests()))


def never():
    pytest.fail("it has run again")


@pytest.mark.parametrize("old_format", MIGRATED)
def test_documented_migration_lets_this_version_charge_each_order_once(old_format, new_journal_location, tmp_path):
    upgrade = Upgrade(tmp_path, old_format, new_journal_location())
    upgrade.kill_shop()

    printed = upgrade.shell(migrations_from(old_format))

    steps = re.findall(r"was migrated from format (\d) to format (\d)", printed)
    assert steps == [(str(number), str(number + 1)) for number in range(old_format, 8)]
    assert "no problems found" in printed
    upgrade.check_shop(upgrade.location)


def test_manual_pins_the_converter_that_is_in_the_tree():
    (pin,) = re.findall(r"git archive ([0-9a-f]+)", documented("old()"))

    changed = run([programs.git_with_commit(ROOT, pin), "diff", "--name-only", pin, "--", CONVERTER], ROOT)

    assert changed == "", "commit the converter, and put that commit's hash in docs/internals/format.md"


@pytest.mark.parametrize("old_format", [1, 2])
def test_converted_journal_reuses_finished_charges_and_looks_up_or_stops_at_the_others(old_format, tmp_path):
    upgrade = Upgrade(tmp_path, old_format)
    upgrade.kill_shop()
    data = Path(upgrade.location, "data.mdb").read_bytes()

    printed = upgrade.convert()

    assert printed.count("Unfinished effect") == 4
    assert "Keep your program's effect keys" in printed
    assert "uncertain" in upgrade.shell(re.findall("Run `(journal status .*?)`", printed)[0], status=1)
    assert Path(upgrade.location, "data.mdb").read_bytes() == data
    upgrade.check_shop(upgrade.new, has_idempotency_keys=False)
    with journal.open(upgrade.new) as j:
        key = ("idempotent", 1, "idempotent-3", "charge")
        j.admin.resolve(key, journal.Accepted("receipt"), actor="ann", reason="the bank has it")
        assert j.run_effect(key, never, idempotent="forever") == "receipt"


def test_format_2_keeps_pruned_keys_steps_failures_and_compacted_states(tmp_path):
    upgrade = Upgrade(tmp_path, 2)
    upgrade.run_old("old_format_2.py", upgrade.location)
    keys = tmp_path / "keys"
    keys.write_bytes('\ufeffpruned\r\n\r\n["pruned", 7] \r\n'.encode())

    assert "lacks the keys of pruned effects (1)" in upgrade.convert(f"--pruned-keys {keys}", status=1)
    upgrade.convert(f"--pruned-keys {keys} --forget-pruned")

    total = journal.Reducer(lambda: 0, lambda total, event: total + event["cents"], int, version=2, upgrade=int)
    with journal.open(upgrade.new, state=total) as j:
        for key in ("pruned", ("pruned", 7)):
            with pytest.raises(EffectPrunedError):
                j.run_effect(key, never, idempotent="forever")
        assert j.run_effect("forgotten", lambda: "again", idempotent="forever") == "again"
        assert j.step("coupon", never) == "old"
        assert j.effect("timed-out", never, reconcile=lambda: "found").proof == "found"
        assert [j.load(stream).state for stream in ("compacted", "whole")] == [7, 8]
        assert list(j.store.verify()) == []


def charge_new_order(upgrade, location, cursor, stream):
    """Let a consumer take over from the handler, and return what it has charged."""
    charged = []

    def intents(event):
        if event.stream == "orders":
            yield journal.Intent(event.effect_key("pay"), partial(charged.append, event.op_id))

    with journal.open(location) as j:
        # A consumer of all streams would stop at the shop's uncertain charge.
        j.admin.resolve(("unknown", 1, "unknown-3", "charge"), journal.Accepted("receipt"), actor="ann", reason="found")
        assert [event.op_id for event in j.read(stream="orders")] == ["order-1", "order-2", "order-3"]
        j.append("orders", {"id": "order-4"}, op_id="order-4")
        assert j.recover(cursor, intents=intents, stream=stream).stopped is None
    requests = [request for request, _key in upgrade.requests() if request.startswith("order-")]
    return requests + charged


def test_handler_of_format_3_is_retired_and_its_successor_only_gets_new_events(tmp_path):
    upgrade = Upgrade(tmp_path, 3)
    upgrade.run_old("old_jobs.py", "start", upgrade.location, upgrade.ledger, status=KILLED)
    upgrade.run_old("old_jobs.py", "finish", upgrade.location, upgrade.ledger)
    upgrade.kill_shop()

    assert "journal retire PATH HANDLER" in upgrade.shell(migrations_from(3), status=2)
    upgrade.shell(documented("old 4ea24e98 retire"), HANDLER="bill")
    assert "used by App" in upgrade.shell(migrations_from(7), status=2)
    printed = upgrade.convert()

    assert "j.consumer('bill', stream='orders', ...)" in printed
    upgrade.check_shop(upgrade.new)
    assert charge_new_order(upgrade, upgrade.new, "bill", "orders") == [f"order-{number}" for number in (1, 2, 3, 4)]


def test_jobs_of_format_8_have_to_finish_and_then_never_run_again(new_journal_location, tmp_path):
    upgrade = Upgrade(tmp_path, 8, new_journal_location())
    upgrade.run_old("old_jobs.py", "start", upgrade.location, upgrade.ledger, status=KILLED)
    assert "Run your old program until all its jobs have finished" in upgrade.convert(status=1)
    upgrade.run_old("old_jobs.py", "finish", upgrade.location, upgrade.ledger)
    upgrade.kill_shop()

    printed = upgrade.convert()
    location = upgrade.new
    if "://" in upgrade.location:
        location = new_journal_location()
        upgrade.shell(documented("journal store move"), NEW_URL=location)

    assert "j.consumer('on/bill', ...)" in printed
    assert "Failed jobs of 'welcome': 1." in printed
    upgrade.check_shop(location)
    assert charge_new_order(upgrade, location, "on/bill", None) == [f"order-{number}" for number in (1, 2, 3, 4)]
    with journal.open(location) as j:
        with pytest.raises(EffectPrunedError):
            j.effect(("mail", "ann"), never, reconcile=never)
        assert j.effect(("mail", "bob"), never, reconcile=never).proof == "sent"
        for name in ("ann", "bob"):  # A client submits the jobs again.
            assert isinstance(j.append("welcome", name, op_id=name), journal.AlreadyCommitted)
        assert list(j.read(stream="welcome")) == []
    with journal.open(location, state=journal.Reducer(lambda: 0, lambda count, _: count + 1, int)) as j:
        with pytest.raises(StateErasedError):
            j.load("welcome")
        j.store.reset("welcome")
        for name in ("ann", "bob"):
            with pytest.raises(journal.IdentityConflictError):
                j.append("welcome", name, op_id=name)
        j.append("welcome", "cat", op_id="cat")
        assert j.load("welcome").state == 1
    history = map(json.loads, Path(f"{upgrade.new}.jobs.jsonl").read_text().splitlines())
    assert [line["payload"] for line in history if (line["record"], line.get("op_id")) == ("Input", "bob")] == ["bob"]


def test_job_can_be_cancelled_with_the_command_in_the_refusal(tmp_path):
    upgrade = Upgrade(tmp_path, 8)
    Fixture(WITH_JOBS, "submitted", "lmdb").unpack(Path(upgrade.location))

    (command,) = re.findall("`(old .*)`", upgrade.convert(status=1))
    upgrade.shell(command)

    assert "Cancelled jobs of" in upgrade.convert()


def run_converter(*arguments, directory=ROOT, status=1):
    return run([sys.executable, CONVERTER, *arguments], directory, status, PYTHONPATH=ROOT)


@pytest.fixture
def finished(tmp_path):
    """Return a journal whose jobs have finished."""
    programs.git_with_commit(ROOT, WRITERS[8])
    Fixture(WITH_JOBS, "finished", "lmdb").unpack(tmp_path / "old")
    return tmp_path / "old"


def test_wrong_argument_names_the_fix_and_leaves_nothing_behind(finished, tmp_path):
    names = ("new", "current", "backup", "corrupt", "format-7")
    new, current, backup, corrupt, format_7 = (tmp_path / name for name in names)
    (tmp_path / "taken.jobs.jsonl").touch()
    journal.open(current, create=True).close()
    for directory, data in (
        (backup, Fixture(WITH_JOBS, "finished", "lmdb").read("backup.mdb")),
        (corrupt, (finished / "data.mdb").read_bytes().replace(b'"cents":1', b'"cents":2')),
        (format_7, (DATA / "format-7/data.mdb").read_bytes()),
    ):
        directory.mkdir()
        (directory / "data.mdb").write_bytes(data)
    before = set(tmp_path.iterdir())

    assert "Pass the directory that contains its data.mdb" in run_converter(tmp_path / "missing", new)
    assert "needs no conversion" in run_converter(current, new)
    assert 'Follow "Migrate formats 3 to 7"' in run_converter(format_7, new)
    assert "Convert the original instead" in run_converter(backup, new)
    assert "corrupt" in run_converter(corrupt, new)
    assert "already exists" in run_converter(finished, current)
    assert "taken.jobs.jsonl already exists" in run_converter(finished, tmp_path / "taken")
    assert "Create it first" in run_converter(finished, new / "below")
    assert "has to be local" in run_converter(finished, "postgresql:///unused")
    assert "git fetch --unshallow" in run_converter(finished, new, directory=tmp_path)
    assert set(tmp_path.iterdir()) == before


@pytest.mark.parametrize("old_format", [2, 8])
def test_journal_with_a_writer_is_refused(old_format, tmp_path):
    upgrade = Upgrade(tmp_path, old_format)
    if old_format == 8:
        Fixture(WITH_JOBS, "finished", "lmdb").unpack(Path(upgrade.location))
    writer = "import journal, sys; j = journal.open(sys.argv[1]); print('open', flush=True); sys.stdin.read()"
    command = [sys.executable, "-c", writer, upgrade.location]

    with subprocess.Popen(command, cwd=tmp_path / "code", stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert b"open\n" in process.stdout
        assert "has the journal open for writing" in run_converter(upgrade.location, upgrade.new)


@pytest.mark.postgres
def test_journal_with_an_entry_in_its_outbox_is_refused(postgres_url, tmp_path):
    programs.extract_library(ROOT, WRITERS[8], tmp_path / "code")
    Fixture(WITH_JOBS, "finished", "postgres").load(postgres_url, tmp_path, migrate=False)
    enqueue = dedent("""
        import journal, psycopg, sys
        with journal.open(sys.argv[1], readonly=True) as j, psycopg.connect(sys.argv[1].partition("?")[0]) as database:
            j.enqueue(database, "orders", {"cents": 2}, op_id="second")
    """)
    run([sys.executable, "-c", enqueue, postgres_url], tmp_path / "code")

    assert "The outbox has entries" in run_converter(postgres_url, tmp_path / "new")


def test_killed_conversion_leaves_no_journal_that_opens(finished, tmp_path):
    die_before_indexes = (
        "import os, runpy, writing; writing._put_indexes = lambda *_: os.kill(os.getpid(), 9); "
        f"runpy.run_path({str(CONVERTER)!r}, run_name='__main__')"
    )
    new, path = tmp_path / "new", f"{ROOT}{os.pathsep}{CONVERTER}"

    run([sys.executable, "-c", die_before_indexes, finished, new], ROOT, KILLED, PYTHONPATH=path)

    assert not new.exists()
    with pytest.raises(JournalUnavailableError, match="incomplete copy"):
        journal.open(tmp_path / "new.converting/journal")
    assert "delete that directory" in run_converter(finished, new)
