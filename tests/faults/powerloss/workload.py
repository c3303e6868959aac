"""The traced workload: appends, commands, effects, recovery, a tag, compaction, threads, restarts and a vacuum.

Usage: `python -m tests.faults.powerloss.workload DIRECTORY SEED [FAULT]`. Each acknowledgement and request is marked in
the trace. `FAULT` injects a bug that the checker must detect.
"""

from __future__ import annotations

import contextlib
import functools
import logging
import os
import random
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import lmdb

import journal
from journal import AlreadyCommitted, Committed, Journal, NotPerformed
from tests.faults.powerloss.commands import KEYS, pay
from tests.faults.powerloss.providers import ACCOUNTS, STREAM, Providers
from tests.faults.powerloss.tags import BY_KIND
from tests.faults.powerloss.trace import MARKS, mark
from tests.support.provider import KINDS

FAULTS: Final = ("no sync", "no metasync", "run before the intent")
THREAD_COUNT: Final = 4
ROUND_COUNT: Final = 3


class Service:
    """Calls the journal and marks each acknowledgement in the trace."""

    def __init__(self, j: Journal, providers: Providers, emit: Callable[..., None], *, runs_first: bool) -> None:
        self._journal = j
        self._providers = providers
        self._emit = emit
        self._runs_first = runs_first

    def append(self, *op_ids: str, kind: str) -> Committed | AlreadyCommitted:
        """Append operations in one commit and return the last."""
        *_, committed = self._journal.append_all(STREAM, [(op_id, {"kind": kind}) for op_id in op_ids])
        for index, op_id in enumerate(op_ids):
            before = len(op_ids) - 1 - index
            self._emit("appended", op_id, committed.sequence - before, committed.position - before)
        return committed

    def transfer(self, name: str) -> None:
        """Append to all accounts in one commit. Each operation is large enough to get a page of its own."""
        for each in self._journal.append_across((account, f"{name}/{account}", "x" * 2_500) for account in ACCOUNTS):
            self._emit("appended", each.op_id, each.sequence, each.position)

    def pay(self, key: str) -> None:
        """Execute a command. Its events share their ID, under which the checker keeps the last."""
        *_, last = pay(self._journal, key)
        self._emit("appended", last.op_id, last.sequence, last.position)

    def settle(self, committed: Committed | AlreadyCommitted, failure: Exception | None = None) -> None:
        """Run the operation's effect, unless the operation was already settled and compacted."""
        if isinstance(committed, AlreadyCommitted):
            return
        intent = self._providers.intent(committed, None if self._runs_first else failure)
        if self._runs_first:
            proof = intent.run()
            intent = journal.Intent(intent.key, run=lambda: proof, reconcile=intent.reconcile)
        with contextlib.suppress(
            journal.EffectUnresolvedError, journal.EffectFailedError, ConnectionError, NotPerformed
        ):
            if intent.reconcile is None:
                proof = self._journal.run_effect(intent.key, intent.run)
            else:
                assert intent.reconcile != "repeat"
                outcome = self._journal.effect(intent.key, run=intent.run, reconcile=intent.reconcile)
                proof = outcome.proof if isinstance(outcome, journal.Accepted) else None
            if proof is not None:
                self._emit("settled", intent.key, proof)

    def work(self, op_id: str, kind: str = "") -> None:
        """Append an operation and run its effect. `kind` defaults to `op_id`."""
        self.settle(self.append(op_id, kind=kind or op_id))

    def quote(self) -> None:
        self._journal.step("quote", lambda: 1)
        self._emit("stepped", "quote")

    def build_tag(self) -> None:
        """Read the tag, which first adds its missing rows."""
        list(self._journal.read(BY_KIND(KINDS[0])))

    def recover(self) -> None:
        """Recover and save the cursor."""
        settled = self._journal.recover(self._journal.store.floor(), intents=self._providers.intents)
        self._journal.save_cursor("recovered", settled, stream=STREAM)
        self._emit("saved", int(settled))


def work(directory: Path, rng: random.Random, emit: Callable[..., None], *, runs_first: bool) -> None:
    providers = Providers(lambda key: emit("called", key))
    with journal.open(directory, create=True, tags=[BY_KIND], grace=0) as j:
        emit("opened")
        service = Service(j, providers, emit, runs_first=runs_first)
        for number in range(ROUND_COUNT):
            for kind in KINDS:
                committed = service.append(f"{number} {kind}", kind=kind)
                failures = (None, None, ConnectionError("connection lost after delivery"), NotPerformed("rejected"))
                service.settle(committed, rng.choice(failures))
        service.recover()
        service.build_tag()
        for kind in KINDS:
            service.append(f"one {kind}", f"two {kind}", kind=kind)
        service.transfer("alone")
        service.pay(KEYS[0])
        service.quote()
        service.recover()
        j.store.compact(STREAM, rng.randrange(1, j.cursor("recovered") + 1))

        def call(name: int) -> None:
            if name == THREAD_COUNT - 2:
                service.pay(KEYS[1])
            if name == THREAD_COUNT - 1:
                service.transfer("concurrent")
            service.work(f"thread {name}", KINDS[name % len(KINDS)])

        threads = [threading.Thread(target=call, args=(name,)) for name in range(THREAD_COUNT)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        service.append("left", kind="authoritative")
    with journal.open(directory, grace=0) as j:
        service = Service(j, providers, emit, runs_first=runs_first)
        service.recover()
        j.store.vacuum()
        service.append("last", kind="queryable")  # This handle lacks the tag, so it marks the tag as behind.
    with journal.open(directory, tags=[BY_KIND], grace=0) as j:
        Service(j, providers, emit, runs_first=runs_first).build_tag()


def main(directory: str, seed: str, fault: str = "") -> None:
    logging.getLogger("journal").setLevel(logging.CRITICAL)  # Failures are injected on purpose.
    emit = functools.partial(mark, os.open(MARKS, os.O_WRONLY))
    if fault in ("no sync", "no metasync"):
        weaker: dict[str, Any] = {fault.removeprefix("no "): False}
        strict = lmdb.open
        vars(lmdb)["open"] = lambda *arguments, **options: strict(*arguments, **(options | weaker))
    work(Path(directory), random.Random(seed), emit, runs_first=fault == "run before the intent")


if __name__ == "__main__":
    main(*sys.argv[1:])
