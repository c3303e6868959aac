"""Continue the service of the guide to erasure. The page itself searches the files for the address."""

import pathlib
import runpy
import sqlite3
import subprocess
import sys
from contextlib import closing
from importlib import import_module
from unittest.mock import Mock

import pytest

import journal
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import ROOT, read_blocks, write_files

PAGE = ROOT / "docs/operate/personal-data.md"


def test_later_requests_keep_the_orders_and_do_not_restore_the_address(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(PAGE)
    [erasure] = [block.text for block in read_blocks(PAGE) if "erase_stream" in block.text]
    journal.open("shop.journal", create=True).close()
    subprocess.run([sys.executable, "-c", erasure], check=True, timeout=120)

    with journal.open("shop.journal", state=runpy.run_path("customers.py")["contacts"]) as j:
        j.append("contact-7", "ana@example.org", op_id="request-1")  # a late retry
        with pytest.raises(journal.StateErasedError):
            j.append("contact-7", "ana@example.org", op_id="request-2")
        assert j.admin.erase_stream("contact-7", actor="bob", reason="again") == 0
        assert [event.data for event in j.read("order-1")] == [{"customer": "7"}]
        j.store.vacuum()

    assert b"ana@example.org" not in (tmp_path / "shop.journal/data.mdb").read_bytes()


@pytest.mark.parametrize("reads_around_the_yield", [False, True])
def test_erasure_orphans_an_interrupted_mail_only_if_the_address_is_read_around_the_yield(
    tmp_path: pathlib.Path, reads_around_the_yield: bool
) -> None:
    with (
        listings("operate/personal-data.md", tmp_path),
        closing(sqlite3.connect("shop.db", isolation_level=None)) as db,
        journal.open(":memory:") as j,
    ):
        module = import_module("invoices")
        module.send_mail = Mock(side_effect=TimeoutError)

        def intents(event):
            if not reads_around_the_yield or module.email_of(1):
                yield from module.invoices(event)

        db.execute("CREATE TABLE customers AS SELECT 1 AS id, 'ann@example.org' AS email")
        j.append("order-1", {"customer": 1}, op_id="placed")
        j.recover("invoices", intents=intents)
        db.execute("DELETE FROM customers")

        settled = j.recover("invoices", intents=intents)

        assert settled.stopped.reason == ("orphaned" if reads_around_the_yield else "uncertain")
        module.send_mail.assert_called_once_with("ann@example.org")
