"""Run the effects that "HTTP, email and SQL" only declares, against real servers."""

import asyncio
import json
import pathlib
import re
import smtplib
from email.message import EmailMessage
from mailbox import Maildir
from typing import Any, cast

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


SPEEDUP = 60
"""A minute of the mail server and of the connection's timeout takes a second."""


class SlowMailbox(Mailbox):
    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        reply = await super().handle_DATA(server, session, envelope)
        await asyncio.sleep(60 / SPEEDUP)
        return reply


def test_mail_is_accepted_although_the_server_takes_a_minute_to_confirm_it(tmp_path: pathlib.Path) -> None:
    server = Controller(SlowMailbox(tmp_path / "inbox"), "127.0.0.1", free_port(), ready_timeout=60)
    guide = load("mail", '"localhost"', f'"127.0.0.1", {server.port}, "localhost"')
    connect = guide["connect"]

    def connect_with_scaled_timeout() -> smtplib.SMTP:
        connection = connect()
        connection.sock.settimeout(connection.timeout / SPEEDUP)
        return cast("smtplib.SMTP", connection)

    guide["connect"] = connect_with_scaled_timeout
    message = EmailMessage()
    message["From"] = "shop@example.org"
    message["To"] = "ann@example.org"
    message.set_content("Thank you for your order.")

    server.start()
    try:
        with journal.open(":memory:") as j:
            j.append("order-7", "placed", op_id="1")
            assert j.recover("mails", intents=lambda event: [guide["mail"](event, message)]).stopped is None
            assert [record.phase for record in j.effects()] == ["accepted"]
    finally:
        server.stop()

    assert [mail["To"] for mail in Maildir(tmp_path / "inbox")] == ["ann@example.org"]


@pytest.mark.parametrize(
    "name", ["integrations/providers.md", "examples/bank/bank.py", "examples/billing/mails.py", "examples/shop/shop.py"]
)
def test_every_mail_connection_waits_ten_minutes(name: str) -> None:
    text = (ROOT / "docs" / name).read_text(encoding="utf-8")

    assert re.findall(r"smtplib\.SMTP\b.*timeout=(\d+)", text) == ["600"]
