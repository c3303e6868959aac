"""The bank example with breakpoints, and optionally with a planted bug. Only worker processes import this module."""

import contextlib
import importlib
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from journal import Committed, Intent
from journal._runtime.handle import import_postgres
from tests.faults.chaos.service import SILENCE

BUG = os.environ["BANK_BUG"]

sys.path.insert(0, str(Path(__file__).parents[3] / "docs/examples/bank"))
bank: Any = importlib.import_module("bank")
app = bank.app
api = bank.api
real_append_across = bank.j.append_across
real_execute = bank.j.execute
real_apply = bank.statements.apply
real_receipts = bank.receipts
real_send_mail = bank.send_mail


def reach(point: str) -> None:
    """Freeze this process if the campaign has created the breakpoint's file. Only one process can delete that."""
    with contextlib.suppress(FileNotFoundError):
        Path(os.environ["BANK_BREAKPOINTS"], point).unlink()
        signal.raise_signal(signal.SIGSTOP)


@contextlib.contextmanager
def breakpoints(action: str) -> Iterator[None]:
    reach(f"before-{action}")
    yield
    reach(f"after-{action}")


async def append_across(operations: list[Any], **options: Any) -> Any:
    with breakpoints("commit"):
        return await real_append_across(operations, **options)


async def execute(*arguments: Any, **options: Any) -> Any:
    with breakpoints("commit"):
        return await real_execute(*arguments, **options)


def apply(events: list[Committed]) -> None:
    with breakpoints("apply"):
        if BUG == "accepts-any-checkpoint":
            bank.statements.checkpoint()
        real_apply(events)


async def send_mail(address: str, subject: str, text: str) -> Any:
    with breakpoints(subject.partition(" ")[0].lower()):
        return await real_send_mail(address, subject, text)


def receipts_without_lookup(committed: Committed) -> list[Intent]:
    return [msgspec.structs.replace(intent, reconcile=None) for intent in real_receipts(committed)]


bank.j.append_across = append_across
bank.j.execute = execute
bank.statements.apply = apply
bank.send_mail = send_mail
if BUG == "has-no-lookup":
    bank.receipts = receipts_without_lookup
if os.environ["JOURNAL_URL"].startswith("postgresql:"):
    import_postgres("owners").HEARTBEAT_SECONDS = SILENCE / 4
