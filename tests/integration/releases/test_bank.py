"""The bank example runs under load on version 0.7, is killed with unfinished work, and continues on this version."""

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


class Bank(ExitStack):
    """The mail server, and processes that each have a worker and a client."""

    def __init__(self, location: str, directory: Path) -> None:
        super().__init__()
        self.statements = directory / "statements.sqlite"
        self.processes: list[OtherVersion] = []
        self._answers = [directory / f"{name}.jsonl" for name in CLIENTS]
        self._providers = Providers(lambda *_: None)
        self._environment = self.enter_context(self._providers.running()) | {
            "JOURNAL_URL": location,
            "STATEMENTS_PATH": str(self.statements),
            "BANK_RELEASE": "old",
            "BANK_BUG": "",
        }

    def start(self, source: Path) -> None:
        """Start the processes with the library and the example in `source`."""
        for answers in self._answers:
            answers.touch()
            process = self.enter_context(closing(OtherVersion(source)))
            process.run(f"import os; os.environ.update({self._environment})")
            process.run(PROGRAM.read_text("utf-8"))
            process.run(f"for name in ('ann', 'bob'): open_account(name, {DEPOSIT_CENTS})")
            # With one slot, a worker that is blocked in a mail has no other mail in flight.
            process.run("worker = app.worker(concurrency=1); worker.__enter__()")
            process.run(f"client = threads.submit(make_transfers, {str(answers)!r})")
            self.processes.append(process)

    def run(self, code: str) -> None:
        for process in self.processes:
            process.run(code)

    def evaluate(self, expression: str) -> list[Any]:
        return [process.evaluate(expression) for process in self.processes]

    def kill(self) -> None:
        for process in self.processes:
            process.check_imports()
        # Freeze all of them first, or a survivor could release the job of a process that has died.
        for process in self.processes:
            process.process.send_signal(signal.SIGSTOP)
        while self.processes:
            self.processes.pop().close()

    def acknowledged(self) -> list[tuple[int, dict[str, Any]]]:
        """Return each different answer once. A repeated request must therefore have got the same position."""
        lines = set()
        for answers in self._answers:
            *complete_lines, _ = answers.read_text("utf-8").split("\n")
            lines.update(complete_lines)
        return [tuple(json.loads(line)) for line in lines]

    def subjects(self) -> list[str]:
        return [subject for _, subject in self._providers.mails]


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
        bank.run("is_stopping.set(); client.result()")
        eventually(lambda: all(bank.evaluate("is_idle()")))

        with closing(App(location)) as app:
            checks.check_money(app.journal, 2 * DEPOSIT_CENTS)
            checks.check_transfers(app.journal, bank.acknowledged())
            jobs = checks.check_jobs(app)
            checks.check_mails(app, bank.subjects(), uncertain_max=len(CLIENTS))
            assert len(bank.subjects()) == jobs  # Even the uncertain mails were sent.
            checks.check_statements(app.journal, bank.statements, is_complete=True)
            bank.processes[0].run("bank.statements.rebuild()")
            checks.check_statements(app.journal, bank.statements, is_complete=True)
        assert bank.processes[0].evaluate("list(map(str, app.journal.verify(deep=True)))") == []
