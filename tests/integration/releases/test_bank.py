"""The bank example runs under load while it moves between an earlier release and this version."""

import json
import signal
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from docs.examples.shop.providers import Providers
from journal import App
from tests.faults.bank import checks
from tests.faults.postgres.audit import eventually
from tests.support import cli
from tests.support.migration import ROOT, OtherVersion

PROGRAM = Path(__file__).with_name("bank_process.py")
DEPOSIT_CENTS = 1000
CLIENTS = ("first", "second")
TRANSFERS = 30
"""The transfers that each version must acknowledge while its workers run."""
BACKLOG = 20
"""The pending jobs that version 0.7 leaves at least."""
STAGE_TRANSFERS = 10
"""The transfers and the receipts that each process must complete in each stage of a rolling deployment."""


class Bank(ExitStack):
    """The mail server, and processes that each have a worker and a client."""

    def __init__(self, location: str, directory: Path) -> None:
        super().__init__()
        self.statements = directory / "statements.sqlite"
        self.processes: dict[str, OtherVersion] = {}
        self._location = location
        self._answers = {name: directory / f"{name}.jsonl" for name in CLIENTS}
        self._providers = Providers(lambda *_: None)
        self._environment = self.enter_context(self._providers.running()) | {
            "JOURNAL_URL": location,
            "STATEMENTS_PATH": str(self.statements),
            "BANK_RELEASE": "old",
            "BANK_BUG": "",
        }

    def start(self, source: Path) -> None:
        """Start the processes with the library and the example in `source`."""
        processes = {name: self.prepare(library=source, example=source) for name in CLIENTS}
        for name, process in processes.items():
            self.deploy(name, process)

    def prepare(self, *, library: Path, example: Path) -> OtherVersion:
        """Return a process that is importing the library of one source tree and the bank example of another."""
        path = example / "docs/examples/bank/bank.py"
        process = self.enter_context(closing(OtherVersion(library)))
        process.start(
            f"import os; os.environ.update({self._environment})\n"
            f"sys.path.insert(0, {str(path.parent)!r})\n"
            "import bank\n"
            f"assert bank.__file__ == {str(path)!r}, bank.__file__"
        )
        return process

    def deploy(self, name: str, process: OtherVersion) -> None:
        """Make a prepared process open the journal, and start its worker and its client."""
        answers = self._answers[name]
        answers.touch()
        process.finish()
        process.run(PROGRAM.read_text("utf-8"))
        process.run(f"for name in ('ann', 'bob'): open_account(name, {DEPOSIT_CENTS})")
        process.run("worker.__enter__()")
        process.run(f"client = threads.submit(make_transfers, {str(answers)!r})")
        self.processes[name] = process

    def run(self, code: str) -> None:
        for process in self.processes.values():
            process.run(code)

    def evaluate(self, expression: str) -> list[Any]:
        return [process.evaluate(expression) for process in self.processes.values()]

    def check_imports(self) -> None:
        for process in self.processes.values():
            process.check_imports()

    def kill(self) -> None:
        self.check_imports()
        # Freeze all of them first, or a survivor could release the job of a process that has died.
        for process in self.processes.values():
            process.process.send_signal(signal.SIGSTOP)
        for process in self.processes.values():
            process.close()
        self.processes.clear()

    def acknowledged(self) -> list[tuple[int, dict[str, Any]]]:
        """Return each different answer once. A repeated request must therefore have got the same position."""
        lines = set()
        for answers in self._answers.values():
            *complete_lines, _ = answers.read_text("utf-8").split("\n")
            lines.update(complete_lines)
        return [tuple(json.loads(line)) for line in lines]

    def subjects(self) -> list[str]:
        return [subject for _, subject in self._providers.mails]

    def finish_and_check(self, *, interrupted_mails: int) -> None:
        """Stop the load, and compare the journal with the answers, the mails, the read model and its rebuild."""
        self.run("is_stopping.set(); client.result()")
        eventually(lambda: all(self.evaluate("is_idle()")))
        process = self.processes["first"]
        with closing(App(self._location)) as app:
            checks.check_money(app.journal, 2 * DEPOSIT_CENTS)
            checks.check_transfers(app.journal, self.acknowledged())
            jobs = checks.check_jobs(app)
            summary = checks.check_mails(app, self.subjects(), uncertain_max=interrupted_mails)
            assert len(self.subjects()) == jobs  # Even the uncertain mails were sent.
            checks.check_statements(app.journal, self.statements, is_complete=True)
            process.run("bank.statements.rebuild()")
            checks.check_statements(app.journal, self.statements, is_complete=True)
        assert process.evaluate("list(map(str, app.journal.verify(deep=True)))") == []
        self.check_imports()
        print(f"{len(self.acknowledged())} transfers, {jobs} jobs, {summary}")


def leave_unfinished_work(bank: Bank) -> None:
    """Kill each worker after it has sent a mail, with a backlog of jobs, in the relay and in the read model."""
    bank.run("breakpoints.update(['after-receipt', 'mid-transfer'])")
    bank.run("backlog_max = float('inf')")  # Each breakpoint needs more events.
    eventually(lambda: all(bank.evaluate("'after-receipt' in blocked")))
    eventually(lambda: any(bank.evaluate("'mid-transfer' in blocked")))
    eventually(lambda: min(bank.evaluate("count_jobs('pending')")) >= BACKLOG)
    bank.run("breakpoints.add('mid-relay')")
    eventually(lambda: any(bank.evaluate("'mid-relay' in blocked")))
    bank.kill()


@pytest.mark.needs("git history")
def test_bank_that_was_killed_under_load_continues_after_the_migration(
    release_source: Callable[[str], Path], new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    location = new_journal_location()
    with Bank(location, tmp_path) as bank:
        bank.start(release_source("0.7"))
        eventually(lambda: len(bank.subjects()) >= TRANSFERS)
        leave_unfinished_work(bank)

        migration = cli.run("store", "migrate", location)
        assert migration.exit_code == 0, migration.output
        with closing(App(location)) as app:
            assert len(list(app.jobs(status="running"))) == len(CLIENTS)
            assert len(list(app.jobs(status="pending"))) >= BACKLOG

        old_transfers = len(bank.acknowledged())
        bank.start(ROOT)
        eventually(lambda: len(bank.acknowledged()) >= old_transfers + TRANSFERS)
        bank.finish_and_check(interrupted_mails=len(CLIENTS))


def serve(bank: Bank) -> None:
    """Wait until each process has made more transfers and sent more receipts."""

    def has_served() -> bool:
        bank.run("if client.done(): client.result()")  # Raise the error of a client that has failed.
        counts: list[int] = bank.evaluate("min(done['transfers'], done['receipts'])")
        return min(counts) >= STAGE_TRANSFERS

    bank.run("done.clear()")
    eventually(has_served)


def block_at(process: OtherVersion, point: str) -> None:
    process.run(f"breakpoints.add({point!r})")
    eventually(lambda: process.evaluate(f"{point!r} in blocked"))


def stop_during_mail(bank: Bank, name: str) -> None:
    """Stop a worker gracefully between sending a mail and recording it, and close its app."""
    process = bank.processes.pop(name)
    block_at(process, "after-receipt")
    process.run("stop_blocked_worker()")
    process.run("is_stopping.set(); client.result()")
    process.run("app.close()")
    process.check_imports()
    process.close()


def kill_and_await_takeover(bank: Bank, name: str) -> None:
    """Kill a process after a mail, in the read model and in the relay. The only survivor must finish all three."""
    victim = bank.processes.pop(name)
    (survivor,) = bank.processes.values()
    # The survivor keeps finishing jobs, so the clients keep making the events that each breakpoint needs.
    for point in ("after-receipt", "mid-transfer", "mid-relay"):
        block_at(victim, point)
    (job_id,) = victim.evaluate("own_running_jobs()")
    position = victim.evaluate("last_position()")
    assert not survivor.evaluate(f"has_reached({position})")
    victim.check_imports()
    victim.close()

    eventually(lambda: survivor.evaluate(f"bank.receipt.job({job_id!r}).info().status") == "completed")
    eventually(lambda: survivor.evaluate(f"has_reached({position})"))


@pytest.mark.needs("git history")
def test_rolling_upgrade_from_rc1_and_rollback_under_load_repeat_and_lose_nothing(
    release_source: Callable[[str], Path], new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    rc1 = release_source("1.0.0rc1")
    with Bank(new_journal_location(), tmp_path) as bank:
        # Imports are slow, and the load would continue during them, so prepare all processes in advance.
        upgrade = [bank.prepare(library=ROOT, example=rc1) for _ in CLIENTS]
        rollback = [bank.prepare(library=rc1, example=rc1) for _ in CLIENTS]
        bank.start(rc1)
        serve(bank)

        for first, second in (upgrade, rollback):
            stop_during_mail(bank, "first")
            bank.deploy("first", first)
            serve(bank)

            # The two processes now have different versions, so each version has to finish the other's work once.
            assert len(set(bank.evaluate("journal.__file__"))) == 2
            kill_and_await_takeover(bank, "second")
            bank.deploy("second", second)
            serve(bank)

        bank.finish_and_check(interrupted_mails=2)  # A graceful stop must leave no mail uncertain.
