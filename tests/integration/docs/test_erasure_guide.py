"""Continue the service of the guide to erasure. The page itself searches the files for the address."""

import contextlib
import pathlib
import sqlite3
import subprocess
import sys

import pytest

from tests.integration.docs.pages import ROOT, read_blocks, write_files

PAGE = ROOT / "docs/operate/erase.md"
AFTERWARDS = """
from customers import Placed, set_address
from journal import Refused
from shop import app, forget, invoices, sales

app.journal.execute(set_address, "7", "ana@example.org", key="request-1")  # a late retry
try:
    app.journal.execute(set_address, "7", "ana@example.org", key="request-3")
except Refused as error:
    print(error)
placed = app.journal.append("order-2", Placed("7", 300), op_id="placed")
app.recover()
print(invoices.invoice.job(placed).info().status)
with app.worker():
    forget.submit("7", id="again").result(timeout=30)
sales.rebuild()
app.journal.vacuum()
app.close()
"""


def run(program: str) -> str:
    return subprocess.check_output([sys.executable, "-c", program], text=True, timeout=120)


def test_later_requests_keep_the_orders_and_do_not_restore_the_address(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(PAGE)
    [erasure] = [block.text for block in read_blocks(PAGE) if "forget.submit" in block.text]
    run(erasure)

    assert run(AFTERWARDS) == "the customer was erased\ncompleted\n"

    assert b"ana@example.org" not in (tmp_path / "shop.journal/data.mdb").read_bytes()
    with contextlib.closing(sqlite3.connect("shop.db")) as db:
        assert db.execute("SELECT * FROM orders").fetchall() == [("7", 1200), ("7", 300)]
        assert db.execute("SELECT * FROM addresses").fetchall() == []
