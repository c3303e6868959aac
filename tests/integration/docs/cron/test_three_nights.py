"""Run both scripts for cron on three nights, kill them at random, and compare their reports with the providers' books.

Set `JOURNAL_TEST_FULL_SIZE` for 300 new rows and addresses on each night.
"""

import ast
import contextlib
import json
import os
import random
import re
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial

import pytest

import journal
from tests.integration.docs.cron.jobs import Row, write_addresses, write_rows
from tests.integration.docs.cron.providers import Bank, MailServer
from tests.integration.docs.pages import COMMAND_SECONDS_MAX, edit
from tests.support import cli
from tests.support.platforms import needs_signals
from tests.support.postgres import with_schema
from tests.support.replication import ReplicatedServer

pytestmark = needs_signals

ROWS, KILLS = (300, 8) if os.environ.get("JOURNAL_TEST_FULL_SIZE") else (12, 1)
"""On each night, for each script. The payouts also end the night with a kill."""
SEED = int(os.environ.get("JOURNAL_TEST_SEED", "1"))
NIGHTS = 3
DAY_NANOSECONDS = 24 * 60 * 60 * 10**9
ITEM = re.compile(r"^(?P<state>\w+): (?P<stream>\S+)\. [^(\n]*(?P<key>\(.*?\))?", re.MULTILINE)


class Nights:
    """Plays cron, the person who edits the files, the operator, and whatever kills the scripts."""

    def __init__(self, bank: Bank, mail: MailServer, locate: Callable[[str], str]) -> None:
        self.bank, self.mail = bank, mail
        self.locations = {"payouts.py": locate("payouts"), "newsletter.py": locate("news")}
        self.random = random.Random(SEED)
        self.rows: dict[str, Row] = {}
        self.issues: dict[str, list[str]] = {}
        self.counts: Counter[str] = Counter()
        self.night = 0
        for script, name in [("payouts.py", "payouts.journal"), ("newsletter.py", "news.journal")]:
            location = self.locations[script]
            cli.run("init", location)
            clock = 'clock=lambda: time.time_ns() + int(os.environ["LATER"])'
            edit(script, f'"{name}"', f"{location!r}, grace=1, {clock}")
            edit(script, "import sys\n", "import os, sys, time\n")

    def begin(self, night: int) -> None:
        """Let a day pass, in which the providers recover and most rejected rows are corrected."""
        self.night = night
        self.bank.keys.clear()
        self.bank.answers = {account: status for account, status in self.bank.answers.items() if status == 422}
        self.mail.answers = {address: reply for address, reply in self.mail.answers.items() if reply.startswith("550")}
        for row in self.rows.values():
            if row.account.startswith(("closed", "blocked")):
                self.rows[row.id] = row._replace(account=f"new-{row.account}", cents=row.cents + 1)
            elif row.email.startswith(("typo", "full")):
                self.rows[row.id] = row._replace(email=f"new-{row.email}")
            self.counts["corrected"] += self.rows[row.id] != row
        write_rows(self.rows.values())

    def add_rows(self) -> None:
        """Add tonight's rows, of which about one in fifty has each kind of trouble."""
        accounts = {"closed": 422, "gone": 422, "blocked": 401, "busy": 503}
        addresses = {"typo": "550 No such user", "full": "452 Mailbox full", "grey": "451 Try again later"}
        kinds = [*accounts, *addresses] * max(ROWS // 50, 1)
        kinds += ["good"] * (ROWS - len(kinds))
        self.random.shuffle(kinds)
        issue = self.issues[f"night-{self.night}"] = []
        for number, kind in enumerate(kinds):
            name = f"{kind}-{self.night}-{number}"
            row = self.rows[name] = Row(name, name, self.random.randrange(1, 10_000), f"{name}@example.com")
            issue.append(row.email)
            if kind in accounts:
                self.bank.answers[row.account] = accounts[kind]
            if kind in addresses:
                self.mail.answers[row.email] = addresses[kind]
        write_rows(self.rows.values())
        write_addresses(issue)

    @contextlib.contextmanager
    def running(self, arguments: list[str], count: int) -> Iterator[list[subprocess.Popen[str]]]:
        environment = os.environ | {"LATER": str(self.night * DAY_NANOSECONDS)}
        with contextlib.ExitStack() as stack:
            runs = []
            for _ in range(count):
                run = subprocess.Popen([sys.executable, *arguments], env=environment, stdout=subprocess.PIPE, text=True)
                runs.append(stack.enter_context(run))
                stack.callback(run.kill)
            yield runs

    def interrupt(
        self, arguments: list[str], fault: Callable[[], None] | None = None, *, at_bank: bool = False
    ) -> None:
        """Start one or two runs, and kill them at a random request, or let them live through a fault there."""
        remaining = self.random.randint(1, max(ROWS // 5, 3))
        # Without a delay, the script dies while a provider has its request. With one, it can die at any line.
        delay = 0 if at_bank else self.random.choice([0, self.random.uniform(0, 0.02)])
        reached, done = threading.Event(), threading.Event()

        def hook(_moment: str) -> None:
            nonlocal remaining
            remaining -= 1
            if remaining == 0:
                reached.set()
                if not delay:
                    done.wait()
                    if not fault:
                        raise ConnectionError

        self.bank.hook = hook
        self.mail.hook = (lambda _moment: None) if at_bank else hook
        with self.running(arguments, self.random.randint(1, 2)) as runs:
            try:
                while not reached.wait(0.05) and any(run.poll() is None for run in runs):
                    pass
                time.sleep(delay)
                if fault:
                    assert reached.is_set()
                    fault()
                else:
                    for run in runs:
                        run.kill()
                        self.counts["killed"] += run.wait() == -signal.SIGKILL
            finally:
                done.set()
            for run in runs:
                run.communicate(timeout=COMMAND_SECONDS_MAX)
        self.bank.hook = self.mail.hook = lambda _moment: None

    def finish(self, arguments: list[str]) -> list[re.Match[str]]:
        """Let two runs overlap, check each one's report against the books, and return what the last has left."""
        with self.running(arguments, 2) as runs:
            outputs = [run.communicate(timeout=COMMAND_SECONDS_MAX)[0] for run in runs]
        reports = []
        for run, output in zip(runs, outputs, strict=True):
            reports.append(list(ITEM.finditer(output)))
            needs_operator = any(item["state"] != "waiting" for item in reports[-1])
            assert run.returncode == (1 if needs_operator else 75 if output else 0), output
            assert self.unfinished(arguments[0]) <= {item["stream"] for item in reports[-1]}
        return min(reports, key=len)

    def unfinished(self, script: str) -> set[str]:
        """Check that the providers' books have nothing twice or outdated, and return the streams that they lack."""
        paid, delivered = self.bank.books(), self.mail.delivered
        statements = {row.id: (f"Payout {row.id}", row.email) for row in self.rows.values()}
        news = {
            f"{issue}/{address}": (f"Our news for {issue}", address)
            for issue, addresses in self.issues.items()
            for address in addresses
        }
        assert not Counter(paid) - Counter(row[:3] for row in self.rows.values())
        assert not Counter(delivered) - Counter([*statements.values(), *news.values()])
        assert {name for name, statement in statements.items() if statement in delivered} <= {each[0] for each in paid}
        *_, latest = self.issues  # The newsletter drops the unsent mails of earlier issues.
        current = {stream: message for stream, message in news.items() if stream.startswith(latest)}
        wanted = statements if script == "payouts.py" else current
        return {stream for stream, message in wanted.items() if message not in delivered}

    def resolve_uncertain_mails(self, left: list[re.Match[str]], script: str) -> None:
        for item in left:
            self.counts[item["state"]] += 1
            if item["state"] == "uncertain":
                key = ast.literal_eval(item["key"])
                assert key[0] == "mail"
                is_missing = item["stream"] in self.unfinished(script)
                outcome = ["--not-performed"] if is_missing else ["--accepted", '"sent"']
                with journal.open(self.locations[script], readonly=True) as j:
                    outcome += ["--at", str(j.get_effect(key).position)]  # It may have been resent and killed again.
                resolved = cli.run("resolve", self.locations[script], json.dumps(key), *outcome, "--reason", "log")
                assert resolved.exit_code == 0


def run_nights(nights: Nights, fail_over: Callable[[], None] | None = None) -> None:
    payouts = ["payouts.py", "payouts.csv"]
    for night in range(NIGHTS):
        nights.begin(night)
        nights.add_rows()
        newsletter = ["newsletter.py", f"night-{night}", "customers.csv"]
        if night == 1 and fail_over:
            nights.interrupt(payouts, fail_over)
        for _ in range(KILLS):
            nights.interrupt(payouts)
            nights.interrupt(newsletter)
        nights.resolve_uncertain_mails(nights.finish(newsletter), newsletter[0])
        nights.resolve_uncertain_mails(nights.finish(payouts), payouts[0])
        # By tomorrow, the bank will have forgotten its keys, and only the lookup can tell whether this row was paid.
        for number in range(ROWS // 10 + 2):
            name = f"late-{night}-{number}"
            nights.rows[name] = Row(name, name, 100, f"{name}@example.com")
        write_rows(nights.rows.values())
        nights.interrupt(payouts, at_bank=True)

    nights.begin(NIGHTS)
    for arguments, hopeless, count in [(payouts, "gone", NIGHTS), (newsletter, "typo", 1)]:
        nights.resolve_uncertain_mails(left := nights.finish(arguments), arguments[0])
        if any(item["state"] == "uncertain" for item in left):
            left = nights.finish(arguments)
        rejected = nights.unfinished(arguments[0])
        assert sorted((item["stream"], item["state"]) for item in left) == [
            (stream, "rejected") for stream in sorted(rejected)
        ]
        assert len(rejected) == count * max(ROWS // 50, 1)
        assert all(hopeless in stream for stream in rejected)
        assert cli.run("store", "verify", nights.locations[arguments[0]]).exit_code == 0
    assert nights.counts["killed"] >= NIGHTS
    print(f"{len(nights.bank.paid)} payouts and {len(nights.mail.delivered)} mails: {dict(nights.counts)}")


@pytest.mark.slow(nightly=True)
def test_three_nights_with_kills_agree_with_the_providers_books(bank: Bank, mail: MailServer) -> None:
    run_nights(Nights(bank, mail, lambda name: f"{name}.journal"))


@pytest.mark.slow(nightly=True)
@pytest.mark.postgres
@pytest.mark.usefixtures("new_cluster")
def test_three_nights_with_kills_and_a_failover_agree_with_the_providers_books(bank: Bank, mail: MailServer) -> None:
    with contextlib.closing(ReplicatedServer(is_lossless=True)) as database:
        database.start()
        _, url = database.connect()

        def fail_over() -> None:
            database.promote_standby()
            database.add_standby()

        run_nights(Nights(bank, mail, partial(with_schema, url)), fail_over)
