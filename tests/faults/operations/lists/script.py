"""The programs that work through a list, and the process of one run."""

import contextlib
import threading
from collections import Counter
from datetime import timedelta
from functools import partial
from typing import NamedTuple

import pytest

from journal import Intent
from journal._engine.consumers.concurrent.coordinator import Coordinator
from tests.faults.operations.lists.providers import SECOND, Provider, RejectedError

NAME = "list"
KILL_POINTS = ("before a commit", "before a request", "after a request")


class File(NamedTuple):
    rows: dict
    saved_at: float


class Payouts:
    """Pays each row once, and then mails it. The mailer has neither idempotency keys nor a lookup."""

    remove_missing = 0

    def __init__(self, world, *, has_keys, has_lookup):
        self.bank = Provider("bank", world, has_keys=has_keys, has_lookup=has_lookup)
        self.mailer = Provider("mailer", world)
        self.providers = {"bank": self.bank, "mailer": self.mailer}

    def payload(self, provider, data):
        columns = ("account", "cents") if provider is self.bank else ("email", "cents")
        return {name: data[name] for name in columns}

    def intents(self, row):
        if row.data is None:
            return
        bank, payout = self.bank, self.payload(self.bank, row.data)
        yield Intent(
            ("bank", row.id),
            partial(bank.send, row.id, payout, row.id),
            request=payout,
            reconcile=partial(bank.look_up, row.id, row.id) if bank.has_lookup else None,
            permanent=RejectedError,
            provider="bank",
            **({"idempotent": timedelta(hours=23)} if bank.has_keys else {}),
        )
        mail = partial(self.mailer.send, row.id, self.payload(self.mailer, row.data), row.id)
        yield Intent(("mailer", row.id), mail, permanent=RejectedError, provider="mailer")


class Sync:
    """Copies each change to a CRM, including the removal of any row that the file lacks.

    Attributes:
        has_version: Whether its key has the row's version. Without that, it can only send one version of each row.
    """

    remove_missing = 100

    def __init__(self, world, *, has_version):
        self.has_version = has_version
        self.crm = Provider("crm", world, has_lookup=True)
        self.providers = {"crm": self.crm}

    def payload(self, _provider, data):
        return data and {name: data[name] for name in ("account", "cents", "email")}

    def intents(self, row):
        key = ("crm", row.id, row.version) if self.has_version else ("crm", row.id)
        yield Intent(
            key,
            partial(self.crm.send, row.id, self.payload(self.crm, row.data), key[-1]),
            reconcile=partial(self.crm.look_up, row.id, key[-1]),
            permanent=RejectedError,
            provider="crm",
        )


PROGRAMS = {
    "payouts with a lookup": partial(Payouts, has_keys=False, has_lookup=True),
    "payouts with keys": partial(Payouts, has_keys=True, has_lookup=False),
    "sync": partial(Sync, has_version=True),
    "sync without versions": partial(Sync, has_version=False),
}


class Killed(BaseException):
    """Unwinds a process that can no longer commit or send anything."""


class Process:
    """One run. `kill` is one of `KILL_POINTS`, and how often the run gets past it first.

    Attributes:
        has_started: Whether `on_progress` has been called, which shows that the rows are stored.
    """

    def __init__(self, world, kill=None):
        self.is_dead = False
        self.has_started = False
        self._world = world
        self._kill = kill
        self._passed = Counter()
        self._lock = threading.Lock()

    def run(self, file, **options):
        """Return the report, or `None` if the run was killed."""
        world, program = self._world, self._world.program
        options |= {"as_of": file.saved_at, "remove_missing": program.remove_missing, "on_progress": self._note_start}
        with pytest.MonkeyPatch.context() as patch, world.open() as j:
            self._skip_sleeps(patch, j)
            group = j._handle.group
            patch.setattr(group, "commit", partial(self._commit, group.commit))
            with contextlib.suppress(Killed):
                return j.run_rows(NAME, file.rows, intents=program.intents, **options)
            j._handle.background.commit_unsent = lambda: None  # A dead process doesn't tidy up.
        return None

    def check_alive(self):
        if self.is_dead:
            raise Killed

    def may_die(self, point):
        with self._lock:
            if (point, self._passed[point]) == self._kill and not self.is_dead:
                self.is_dead = True
                self._world.log(f"killed {point}")
                self._world.counts[f"kills {point}"] += 1
            self._passed[point] += 1
        self.check_alive()

    def _commit(self, commit, *arguments):
        self.may_die("before a commit")
        commit(*arguments)

    def _note_start(self, _done, _total):
        self.has_started = True

    def _skip_sleeps(self, patch, j):
        """Let time stand still while the run works, and jump ahead whenever it has nothing to do."""
        clock, sleep = self._world.clock, Coordinator._sleep
        began_at = clock()

        def monotonic():
            return (clock() - began_at) / SECOND

        def skip(coordinator, watch, **_options):
            if coordinator._workers.busy:
                yield from sleep(coordinator, watch, is_watching=False)
            else:
                clock.advance(max(watch.deadline - monotonic(), 0) + 0.001)

        patch.setattr(j._handle.ctx, "monotonic", monotonic)
        patch.setattr(j._handle.ctx, "random", lambda: 0.5)
        patch.setattr(Coordinator, "_sleep", skip)
