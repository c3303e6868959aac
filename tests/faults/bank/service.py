"""The bank example with breakpoints, a second release and planted bugs. Only worker processes import this module."""

import contextlib
import importlib
import os
import signal
import sqlite3
import sys
from collections.abc import Iterator
from email.message import Message
from functools import partial, partialmethod
from pathlib import Path
from typing import Any
from unittest import mock

from journal import App, Transaction
from journal._runtime.handle import import_postgres
from journal.app._engine.queue import relay
from journal.contrib import smtp
from tests.faults.chaos.service import SILENCE

BUG = os.environ["BANK_BUG"]
HAS_DONATIONS = os.environ["BANK_RELEASE"] != "old"

sys.path.insert(0, str(Path(__file__).parents[3] / "docs/examples/bank"))
events: Any = importlib.import_module("accounts")


class Donated(events.Debited):  # type: ignore[misc]  # The example is not a package.
    """The type that the new release adds. As a subclass of `Debited`, it gets a receipt."""


if HAS_DONATIONS:
    events.Event |= Donated
if BUG == "resends-mail":
    mock.patch.object(App, "effect", partialmethod(App.effect, idempotent="forever")).start()

bank: Any = importlib.import_module("bank")
app = bank.app
api = bank.api
real_execute = app.journal_async.execute
real_relay_write = relay._write
real_send = smtp.send


def donate(tx: Transaction, source: str, target: str, cents: int) -> None:
    # The old release knows the first event, so it could apply half of the commit.
    tx.append(f"account-{target}", events.Credited(cents, source))
    tx.append(f"account-{source}", Donated(-cents, target, tx.load(f"account-{source}").email))


def post_donation(body: dict[str, Any]) -> dict[str, int]:
    _, donated = app.journal.execute(donate, body["source"], body["target"], body["cents"], key=body["id"])
    return {"position": donated.position}


async def post_rebuild() -> None:
    await bank.statements.rebuild_async()


def claim_breakpoint(point: str) -> bool:
    """Return whether the campaign has created the breakpoint's file. Only one process can delete that."""
    try:
        Path(os.environ["BANK_BREAKPOINTS"], point).unlink()
    except FileNotFoundError:
        return False
    return True


def reach(point: str) -> None:
    """Freeze this process at a breakpoint that is set."""
    if claim_breakpoint(point):
        signal.raise_signal(signal.SIGSTOP)


@contextlib.contextmanager
def breakpoints(action: str) -> Iterator[None]:
    reach(f"before-{action}")
    yield
    reach(f"after-{action}")


async def execute(*arguments: Any, **options: Any) -> Any:
    with breakpoints("commit"):
        return await real_execute(*arguments, **options)


def send(connection: Any, message: Message) -> str:
    with breakpoints(message["Subject"].partition(" ")[0].lower()):
        return real_send(connection, message)


def relay_write(*arguments: Any) -> Any:
    write = real_relay_write(*arguments)
    if write.records:
        reach("mid-relay")  # The relay has read its cursors, and has not committed the jobs.
    return write


def trace(statement: str) -> None:
    if statement.startswith("CREATE TABLE lines"):
        reach("mid-reset")


class Connection(sqlite3.Connection):
    has_applied = False

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.set_trace_callback(trace)

    def execute(self, statement: str, parameters: Any = (), /) -> sqlite3.Cursor:
        cursor = super().execute(statement, parameters)
        if statement.startswith("INSERT INTO lines") and parameters[-1] < 0:
            self.has_applied = True
            if BUG != "commits-debit":
                reach("mid-transfer")
            elif claim_breakpoint("mid-transfer"):
                self.commit()
                signal.raise_signal(signal.SIGSTOP)
        return cursor

    def close(self) -> None:
        super().close()
        if self.has_applied:
            reach("after-apply")  # The checkpoint is committed, and the cursor has not followed it.


app.journal_async.execute = execute
mock.patch.object(relay, "_write", relay_write).start()
mock.patch.object(smtp, "send", send).start()
mock.patch.object(sqlite3, "connect", partial(sqlite3.connect, factory=Connection)).start()
api.post("/rebuild")(post_rebuild)
if HAS_DONATIONS:
    api.post("/donations")(post_donation)
if os.environ["BANK_RELEASE"] == "new-without-worker":
    api.router.lifespan_context = lambda _api: contextlib.nullcontext()
if os.environ["JOURNAL_URL"].startswith("postgresql:"):
    import_postgres("owners").HEARTBEAT_SECONDS = SILENCE / 4
