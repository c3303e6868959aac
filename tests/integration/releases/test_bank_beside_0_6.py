"""A process of 0.6 and one of this version serve one bank, and take over each other's work after kills and upgrades.

A killed process is replaced only after the other one has finished its work, so it is certain which version did that.
"""

from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from docs.examples.shop.providers import Providers
from journal import App
from tests.faults.bank import checks
from tests.faults.postgres.audit import eventually
from tests.integration.releases.beside import check_journal
from tests.support.migration import ROOT, OtherVersion

PROGRAM = Path(__file__).with_name("bank_process.py")
DEPOSIT_CENTS = 1000
RACING_TRANSFERS = 5


class Bank(ExitStack):
    """The mail server, the processes, and the transfers that those have acknowledged."""

    def __init__(self, example: Path, location: str, statements: Path) -> None:
        super().__init__()
        self.acknowledged: list[tuple[int, dict[str, Any]]] = []
        self._example = example
        self._providers = Providers(lambda *_: None)
        self._environment = self.enter_context(self._providers.running()) | {
            "JOURNAL_URL": location,
            "STATEMENTS_PATH": str(statements),
            "BANK_RELEASE": "old",
            "BANK_BUG": "",
        }

    def start_process(self, source: Path) -> OtherVersion:
        """Start a process with the library in `source`, and its worker."""
        process = self.enter_context(closing(OtherVersion(source)))
        process.run(f"import os; os.environ.update({self._environment})")
        process.run(f"sys.path.append({str(self._example)!r})")
        process.run(PROGRAM.read_text("utf-8"))
        process.run("start_worker()")
        return process

    def transfer(self, *processes: OtherVersion, source: str = "ann", target: str = "bob") -> str:
        """Send the same new transfer to each process at once. Return the subject of its receipt."""
        request = {"id": f"transfer-{len(self.acknowledged)}", "source": source, "target": target, "cents": 1}
        for process in processes:
            process.start(f"position = transfer({request})")
        positions = set()
        for process in processes:
            process.finish()
            positions.add(process.evaluate("position"))
        assert len(positions) == 1, f"{request} was acknowledged at {positions}"
        self.acknowledged.append((positions.pop(), request))
        return f"Receipt {request['id']}"

    def subjects(self) -> list[str]:
        return [subject for _, subject in self._providers.mails]


@pytest.mark.needs("git history")
def test_versions_take_over_from_each_other_and_0_6_finishes_alone(
    release_source: Callable[[str], Path], new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    old_source = release_source("0.6")
    location = new_journal_location()
    statements = tmp_path / "statements.sqlite"
    with Bank(old_source / "docs/examples/bank", location, statements) as bank:
        old = bank.start_process(old_source)
        old.run(f"open_account('ann', {DEPOSIT_CENTS})")
        new = bank.start_process(ROOT)
        new.run(f"open_account('bob', {DEPOSIT_CENTS})")
        for _ in range(RACING_TRANSFERS):
            bank.transfer(old, new)

        kill_in_relay(bank, victim=old, survivor=new)
        old = bank.start_process(old_source)
        kill_in_relay(bank, victim=new, survivor=old)
        new = bank.start_process(ROOT)
        kill_in_mail_and_read_model(bank, victim=old, survivor=new)
        old = bank.start_process(old_source)
        kill_in_mail_and_read_model(bank, victim=new, survivor=old)

        # Only 0.6 is left.
        bank.transfer(old)
        wait_until_idle(old)
        check_journal(old, "app.journal", restore_to=new_journal_location())

    with closing(App(location)) as app:
        checks.check_money(app.journal, 2 * DEPOSIT_CENTS)
        checks.check_transfers(app.journal, bank.acknowledged)
        checks.check_statements(app.journal, statements, is_complete=True)
        checks.check_jobs(app)
        checks.check_mails(app, bank.subjects(), uncertain_max=2)


@pytest.mark.needs("git history")
def test_rolling_upgrade_rollback_and_second_upgrade_under_load_send_each_mail_once(
    release_source: Callable[[str], Path], new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    old_source = release_source("0.6")
    location = new_journal_location()
    statements = tmp_path / "statements.sqlite"
    with Bank(old_source / "docs/examples/bank", location, statements) as bank:
        first = bank.start_process(old_source)
        second = bank.start_process(old_source)
        first.run(f"open_account('ann', {DEPOSIT_CENTS})")
        second.run(f"open_account('bob', {DEPOSIT_CENTS})")
        start_client(first)
        start_client(second)

        for source in (ROOT, old_source, ROOT):
            first = replace_process(bank, first, source, survivor=second)
            second = replace_process(bank, second, source, survivor=first)

        stop_client(bank, first)
        stop_client(bank, second)
        wait_until_idle(first)
        with closing(App(location)) as app:
            checks.check_money(app.journal, 2 * DEPOSIT_CENTS)
            checks.check_transfers(app.journal, bank.acknowledged)
            checks.check_jobs(app)
            checks.check_mails(app, bank.subjects(), uncertain_max=0)
            checks.check_statements(app.journal, statements, is_complete=True)
            first.run("bank.statements.rebuild()")
            checks.check_statements(app.journal, statements, is_complete=True)


def replace_process(bank: Bank, process: OtherVersion, source: Path, *, survivor: OtherVersion) -> OtherVersion:
    """Shut a process down and start its successor from `source`, while the survivor's client keeps making transfers."""
    process.run("worker.close()")  # Before its client, so that the survivor has to finish that client's work.
    survivor.run("reached.clear()")
    eventually(lambda: survivor.evaluate("reached['after-receipt'] and reached['mid-transfer']"))
    stop_client(bank, process)
    process.run("app.close()")
    kill(process)

    successor = bank.start_process(source)
    position, request = bank.acknowledged[-1]
    assert successor.evaluate(f"transfer({request})") == position, "a retry was stored again"
    start_client(successor)
    return successor


def start_client(process: OtherVersion) -> None:
    process.run("client = Client()")
    eventually(lambda: process.evaluate("client.count_transfers()") >= RACING_TRANSFERS)


def stop_client(bank: Bank, process: OtherVersion) -> None:
    bank.acknowledged += process.evaluate("client.stop()")


def kill_in_relay(bank: Bank, *, victim: OtherVersion, survivor: OtherVersion) -> None:
    """Kill a process that has stored a transfer, and is about to commit the job for its receipt."""
    stop_worker(survivor)
    stop_worker(victim)
    receipt = bank.transfer(victim)
    # This breakpoint is inside a commit, so it could also block the start of the worker.
    victim.run("breakpoints.add('mid-relay')")
    victim.run("threading.Thread(target=start_worker).start()")
    eventually(lambda: victim.evaluate("blocked == breakpoints"))

    kill(victim)  # First, because it may hold the writer lock.
    survivor.run("start_worker()")
    wait_until_idle(survivor)

    assert survivor.evaluate("reached['mid-relay']") >= 1
    assert survivor.evaluate("reached['after-receipt']") == 1
    assert receipt in bank.subjects()
    position, request = bank.acknowledged[-1]
    assert survivor.evaluate(f"transfer({request})") == position


def kill_in_mail_and_read_model(bank: Bank, *, victim: OtherVersion, survivor: OtherVersion) -> None:
    """Kill a process that has sent a receipt without recording that, and has applied half of a transfer."""
    stop_worker(survivor)
    uncertain_before = survivor.evaluate("count_effects('uncertain')")
    victim.run("breakpoints.update(['after-receipt', 'mid-transfer'])")
    interrupted_receipt = bank.transfer(survivor)
    eventually(lambda: victim.evaluate("blocked == breakpoints"))

    # While the victim lives, the survivor runs another job, and leaves the victim's job alone.
    survivor.run("start_worker()")
    other_receipt = bank.transfer(victim, source="bob", target="ann")
    eventually(lambda: other_receipt in bank.subjects())
    eventually(lambda: survivor.evaluate("unfinished_jobs()") == ["running"])
    assert survivor.evaluate("count_effects('intent')") == 1

    kill(victim)
    wait_until_idle(survivor)

    assert survivor.evaluate("reached['mid-transfer']") >= 2
    assert survivor.evaluate("reached['after-receipt']") == 1
    assert survivor.evaluate("count_effects('uncertain')") == uncertain_before + 1
    assert bank.subjects().count(interrupted_receipt) == 1


def stop_worker(process: OtherVersion) -> None:
    """Stop a process's worker once the bank is idle, and count its work from zero."""
    wait_until_idle(process)
    process.run("worker.close()")
    process.run("reached.clear()")


def wait_until_idle(process: OtherVersion) -> None:
    eventually(lambda: process.evaluate("is_idle()"))


def kill(victim: OtherVersion) -> None:
    victim.check_imports()
    victim.process.kill()
    victim.process.wait()
