"""Run the effects that "HTTP, email and SQL" only declares, against real servers."""

import json
import pathlib
from email.message import EmailMessage
from mailbox import Maildir
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Mailbox

import journal
from tests.integration.docs.pages import ROOT, read_blocks
from tests.support.http_server import Server, serve
from tests.support.postgres import free_port

courier = pytest.fixture(serve, name="courier")


def load(function: str, address: str, test_address: str) -> dict[str, Any]:
    """Run the listing that defines a function, with another server's address, and return its names."""
    blocks = read_blocks(ROOT / "docs/integrations/providers.md")
    [listing] = [block.text for block in blocks if f"def {function}(" in block.text]
    assert address in listing
    names: dict[str, Any] = {"Committed": journal.Committed, "Intent": journal.Intent}
    exec(listing.replace(address, test_address), names)
    return names


def test_only_a_packed_order_is_booked(courier: Server) -> None:
    guide = load("parcels", '"https://courier.example"', f'"{courier.url}", trust_env=False, timeout=60')

    with guide["client"], journal.open(":memory:") as j:
        j.append("order-7", {"type": "placed"}, op_id="1")
        j.append("order-7", {"type": "packed"}, op_id="2")
        assert j.recover("parcels", intents=guide["parcels"]).stopped is None

    assert [json.loads(body) for body in courier.bodies] == [{"type": "packed"}]


def test_mail_is_delivered(tmp_path: pathlib.Path) -> None:
    server = Controller(Mailbox(tmp_path / "inbox"), "127.0.0.1", free_port(), ready_timeout=60)
    guide = load("mail", '"localhost"', f'"127.0.0.1", {server.port}, "localhost"')
    message = EmailMessage()
    message["From"] = "shop@example.org"
    message["To"] = "ann@example.org"
    message.set_content("Thank you for your order.")

    server.start()
    try:
        with journal.open(":memory:") as j:
            j.append("order-7", "placed", op_id="1")
            assert j.recover("mails", intents=lambda event: [guide["mail"](event, message)]).stopped is None
    finally:
        server.stop()

    assert [mail["To"] for mail in Maildir(tmp_path / "inbox")] == ["ann@example.org"]
