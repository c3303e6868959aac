"""Version 1.0.0rc1 shares a journal in which `recover` keeps a cursor of a kind that it does not know."""

from collections.abc import Callable

import pytest

import journal
from journal import Committed, Intent, NotPerformed
from journal.admin import Admin
from tests.support.migration import OtherVersion, run_old_command

pytestmark = pytest.mark.needs("git history")

OLD_SERVICE = """
import threading
from journal.admin import Admin
from tests.support.stubs import RecordingLogger

j = journal.open(location, logger=RecordingLogger())
sent = []

def receipts(event):
    return [journal.Intent(event.effect_key("receipt"), lambda: sent.append(event.op_id) or "sent")]
"""


def test_rc1_inspects_and_advances_a_cursor_of_recover(
    rc1: OtherVersion, new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    sent = []

    def send(order: str) -> str:
        if order.startswith("refused"):
            raise NotPerformed("the mailbox is full")
        sent.append(order)
        return "sent"

    def receipts(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("receipt"), lambda: send(event.op_id))]

    with journal.open(location) as j:
        first = j.append("orders", {}, op_id="first")
        j.recover("receipts", intents=receipts)
        rc1.run(f"location = {location!r}")
        rc1.run(OLD_SERVICE)
        run_old_command(rc1, "status", location)

        # It reads a saved failure, and gets past that event with a number.
        j.append("orders", {}, op_id="refused-1")
        assert j.recover("receipts", intents=receipts).stopped
        assert rc1.evaluate("j.cursor('receipts')") == first.position
        assert rc1.evaluate("list(map(str, j.verify(deep=True)))") == []
        rc1.run("(status,) = Admin(j).status().cursors")
        assert rc1.evaluate("status.kind, status.reason, status.op_id") == ["recover", "failed", "refused-1"]
        rc1.run("j.save_cursor('receipts', j.recover(j.cursor('receipts'), intents=receipts))")

        # Its `consume` takes over after a skip, and then hands the cursor back.
        skipped = j.append("orders", {}, op_id="refused-2")
        assert j.recover("receipts", intents=receipts).stopped
        Admin(j).skip_event("receipts", skipped.position, actor="ann", reason="no mailbox")
        consumed = j.append("orders", {}, op_id="consumed")
        rc1.run("consumer = threading.Thread(target=lambda: j.consume('receipts', intents=receipts))")
        rc1.run("consumer.start()")
        j.wait_for_cursor("receipts", consumed.position, timeout=60)
        assert rc1.evaluate("list(map(str, j.verify(deep=True)))") == []
        rc1.run("j.close()")
        rc1.run("consumer.join()")
        last = j.append("orders", {}, op_id="last")
        assert j.recover("receipts", intents=receipts) == last.position

        assert sent == ["first", "last"]
        assert rc1.evaluate("sent") == ["refused-1", "consumed"]
        assert list(j.verify(deep=True)) == []
    rc1.check_imports()
