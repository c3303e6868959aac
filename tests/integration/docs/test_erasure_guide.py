"""Continue the service of the guide to erasure. The page itself searches the files for the address."""

import pathlib
import runpy
import subprocess
import sys

import pytest

import journal
from tests.integration.docs.pages import ROOT, read_blocks, write_files

PAGE = ROOT / "docs/operate/retention.md"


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
