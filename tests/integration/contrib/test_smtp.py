"""`journal.contrib.smtp` against an aiosmtpd server that can fail at each step of a session."""

import asyncio
import contextlib
import email
import email.policy
import smtplib
import socket
import sqlite3
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from email.message import EmailMessage, Message
from functools import partial
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import SMTP

import journal
from journal import (
    Accepted,
    Committed,
    EffectFailedError,
    EffectUnresolvedError,
    Intent,
    Journal,
    NotPerformed,
    Retry,
    Uncertain,
)
from journal.contrib import smtp, sql
from tests.support.postgres import free_port

STEPS = {"greeting": "220", "EHLO": "250 HELP", "MAIL": "250 sender", "RCPT": "250 recipient", "DATA": "354"}
"""The start of the normal reply at each step before the message."""
FINAL = "250 stored"
REFUSALS = (smtplib.SMTPRecipientsRefused, smtplib.SMTPDataError)


class Session(SMTP):
    async def push(self, status: Any) -> None:
        server: Server = self.event_handler
        fault = next((server.faults.pop(reply) for reply in server.faults if status.startswith(reply)), None)
        assert isinstance(self.transport, asyncio.Transport)
        match fault:
            case None:
                await super().push(status)
            case "disconnect":
                self.transport.abort()
            case "disconnect in the message":
                await super().push(status)
                await self._reader.readline()
                self.transport.abort()
            case "stay silent":
                pass
            case _:
                await super().push(fault)
                if status.startswith("354"):
                    raise asyncio.CancelledError  # aiosmtpd would now read the message.


class Server(Controller):
    """`faults` replaces, once, the reply that starts with each key."""

    def __init__(self) -> None:
        super().__init__(self, "127.0.0.1", free_port(), ready_timeout=60)
        self.faults: dict[str, str] = {}
        self.envelopes: list[Any] = []
        self.requires_login = False
        self.requires_date = False
        self.supports_utf8 = True

    def factory(self) -> SMTP:
        return Session(self, hostname="localhost", enable_SMTPUTF8=self.supports_utf8)

    def connect(self) -> smtplib.SMTP:
        timeout = 0.5 if "stay silent" in self.faults.values() else 60
        return smtplib.SMTP(self.hostname, self.port, "localhost", timeout)

    def messages(self) -> list[Any]:
        return [email.message_from_bytes(each.content, policy=email.policy.default) for each in self.envelopes]

    async def handle_MAIL(self, _server: SMTP, _session: Any, envelope: Any, address: str, options: Any) -> str:  # noqa: N802 - aiosmtpd hook
        envelope.mail_from, envelope.mail_options = address, options
        return STEPS["MAIL"]

    async def handle_RCPT(self, _server: SMTP, _session: Any, envelope: Any, address: str, _options: Any) -> str:  # noqa: N802 - aiosmtpd hook
        if self.requires_login:
            return "530 log in first"
        envelope.rcpt_tos.append(address)
        return STEPS["RCPT"]

    async def handle_DATA(self, _server: SMTP, _session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        if self.requires_date and "Date" not in email.message_from_bytes(envelope.content):
            return "550 5.6.0 the Date header is missing"
        if not self.faults.get(FINAL, "").startswith(("4", "5")):
            self.envelopes.append(envelope)
        return FINAL


Send = Callable[..., str]


@pytest.fixture
def server() -> Iterator[Server]:
    server = Server()
    server.start()
    yield server
    server.stop()


@pytest.fixture
def send(j: Journal, server: Server) -> Send:
    """Return a function that makes one attempt. If the journal records a failure, it raises the helper's own error."""

    def send(message: EmailMessage, connection: Any = server.connect, number: int = 1) -> str:
        try:
            outcome = j.effect(("mail", number), run=lambda: smtp.send(connection, message))
        except EffectFailedError as error:
            raise error.__cause__ or error from None
        assert isinstance(outcome, Accepted)
        return outcome.proof

    return send


def new_message(text: str = "Thanks", **headers: str) -> EmailMessage:
    message = EmailMessage()
    for name, value in ({"From": "Shop <shop@example.org>", "To": "ann@example.org"} | headers).items():
        if value:
            message[name.replace("_", "-")] = value
    message.set_content(text)
    return message


@pytest.mark.parametrize("fault", ["disconnect", "stay silent", "451 later", "550 never", "garbage"])
@pytest.mark.parametrize("step", ["greeting", "MAIL", "RCPT", "DATA"])
def test_failure_before_the_message_is_not_performed(send: Send, server: Server, step: str, fault: str) -> None:
    server.faults = {STEPS[step]: fault}

    with pytest.raises(NotPerformed):
        send(new_message())
    assert server.envelopes == []
    server.faults.clear()
    send(new_message())
    assert len(server.envelopes) == 1


@pytest.mark.parametrize(
    "step, reply",
    [
        (STEPS["RCPT"], "550 5.1.1 <{}@example.org>: User unknown"),
        (STEPS["RCPT"], "550 5.1.1 {}... User unknown"),
        (STEPS["RCPT"], "452 the mailbox of {} is full"),
        (FINAL, "554 {}@example.org blocks this sender"),
    ],
)
def test_stored_reply_has_no_mailbox(j: Journal, send: Send, server: Server, step: str, reply: str) -> None:
    server.faults = {step: reply.format("ann.lee")}

    with pytest.raises(NotPerformed):
        send(new_message(To="ann.lee@example.org"))

    assert reply.format("***") in str(j.store.history(("mail", 1))[-1].error)


@pytest.mark.parametrize("fault", ["disconnect", "stay silent"])
def test_failed_ehlo_is_not_performed(send: Send, server: Server, fault: str) -> None:
    server.faults = {STEPS["EHLO"]: fault}

    with pytest.raises(NotPerformed):
        send(new_message())


def test_refused_connection_is_not_performed(send: Send) -> None:
    with pytest.raises(NotPerformed, match="ConnectionRefusedError"):
        send(new_message(), lambda: smtplib.SMTP("127.0.0.1", free_port()))


def test_disconnect_in_a_long_message_is_not_performed(send: Send, server: Server) -> None:
    server.faults = {STEPS["DATA"]: "disconnect in the message"}

    def connect() -> smtplib.SMTP:
        connection = server.connect()
        assert connection.sock is not None
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        return connection

    with pytest.raises(NotPerformed):
        send(new_message(f"{'x' * 70}\n" * 100_000), connect)


@pytest.mark.parametrize("fault", ["400 no", "451 later", "554 spam"])
def test_refused_message_is_not_performed(send: Send, server: Server, fault: str) -> None:
    server.faults = {FINAL: fault}

    with pytest.raises(NotPerformed, match=f"^SMTPResponseException: {fault}.*; the server refused the message"):
        send(new_message())


@pytest.mark.parametrize(
    "fault", ["disconnect", "stay silent", "garbage", f"250 {'long' * 3000}"], ids=lambda f: f[:11]
)
def test_lost_final_reply_is_an_unknown_outcome(send: Send, server: Server, fault: str) -> None:
    def connect() -> smtplib.SMTP:
        connection = server.connect()
        server.faults = {FINAL: fault}
        assert connection.sock is not None
        connection.sock.settimeout(2 if fault == "stay silent" else 60)
        return connection

    with pytest.raises(EffectUnresolvedError):
        send(new_message(), connect)


@pytest.mark.parametrize("fault", ["disconnect", "500 what"])
def test_failed_quit_does_not_hide_the_success(send: Send, server: Server, fault: str) -> None:
    server.faults = {"221": fault}

    assert send(new_message()) == server.messages()[0]["Message-ID"]


def test_async_consumer_sends_one_message_despite_refusals(server: Server) -> None:
    async def mail() -> str:
        return await asyncio.to_thread(smtp.send, server.connect, new_message())

    def intents(_: Committed) -> list[Intent]:
        return [Intent("mail", mail, idempotent=False)]

    async def welcome() -> object:
        async with journal.open_async(":memory:") as j, j.consumer("mails", intents=intents, retry=Retry(initial=0.01)):
            event = await j.append("users", "ann", op_id="ann")
            await j.wait_for_cursor("mails", event.position)
            return await j.result("mail")

    server.faults = {STEPS["greeting"]: "421 busy", STEPS["RCPT"]: "450 greylisted", FINAL: "452 full"}
    message_id = asyncio.run(welcome())

    assert [message["Message-ID"] for message in server.messages()] == [message_id]


def test_repeated_attempt_has_the_same_message_id(j: Journal, server: Server) -> None:
    message = new_message(Message_ID="<random@example.org>")

    def mail(number: int) -> str:
        return j.run_effect(("mail", number), lambda: smtp.send(server.connect, message))

    server.faults = {FINAL: "disconnect"}

    with pytest.raises(smtplib.SMTPServerDisconnected):
        mail(1)
    first, second = mail(1), mail(2)

    assert [each["Message-ID"] for each in server.messages()] == [first, first, second]
    assert first != second
    assert message["Message-ID"] == "<random@example.org>"


@pytest.mark.parametrize(
    "headers", [{"To": "a@example.org, b@example.org"}, {"Cc": "b@example.org"}, {"To": ""}, {"From": ""}], ids=str
)
def test_message_needs_a_sender_and_one_recipient(send: Send, server: Server, headers: dict[str, str]) -> None:
    with pytest.raises(NotPerformed, match=r"recipients; send it to one address|no sender"):
        send(new_message(**headers))

    assert server.envelopes == []


def test_sender_with_an_unquoted_comma_is_not_cut_in_two(send: Send, server: Server) -> None:
    with pytest.raises(NotPerformed, match="several senders"):
        send(new_message(From="Acme, Inc. <shop@example.org>"))

    assert server.envelopes == []


def mail_twice(j: Journal, server: Server, first: Message) -> str | None:
    """Send a message and then an ordinary one, and return the first one's error if it has failed permanently."""
    messages = [first, new_message(To="next@example.org")]
    j.append_all("mails", [("first", 0), ("next", 1)])

    def intents(event: Committed) -> list[Intent]:
        run = partial(smtp.send, server.connect, messages[event.data])
        return [Intent(event.op_id, run, idempotent=False, permanent=REFUSALS)]

    assert j.recover(0, intents=intents).stopped is None
    assert server.envelopes.pop().rcpt_tos == ["next@example.org"]
    record = j.get_effect("first")
    assert record is not None
    return record.error


def message_of(kind: type[Message], **headers: str) -> Message:
    message = kind()
    for name, value in ({"From": "shop@example.org", "To": "ann@example.org"} | headers).items():
        message[name] = value
    message["X-Last"] = "intact"
    message.set_payload("Thanks")
    return message


with_each_message_class = pytest.mark.parametrize("kind", [EmailMessage, Message])


@with_each_message_class
@pytest.mark.parametrize(
    "to",
    [
        "ann@example.com; bob@example.com",
        "ann@example.com bob@example.com",
        "ann@example.com, bob@example.com",
        "Doe, Jane <jane@example.com>",
        "Ann <ann@example.com> Bob <bob@example.com>",
        "Ann Smith ann@example.com",
        "ann@example.com@example.org",
        "<>",
        "",
    ],
)
def test_awkward_recipients_fail_only_their_own_mail(j: Journal, server: Server, kind: type[Message], to: str) -> None:
    error = mail_twice(j, server, message_of(kind, To=to))

    assert str(error).startswith("RecipientRefused: ")
    assert server.envelopes == []


@with_each_message_class
@pytest.mark.parametrize(
    "headers, recipient",
    [
        ({"To": '"Doe, Jane" <jane@example.com>'}, "jane@example.com"),
        ({"To": "J. Doe <jane+shop@example.com> (home)"}, "jane+shop@example.com"),
        ({"To": "=?utf-8?q?D=C3=B6e=2C_Jane?= <jane@example.com>"}, "jane@example.com"),
        ({"To": "undisclosed-recipients:;", "Bcc": "jane@example.com"}, "jane@example.com"),
        ({"To": "postmaster"}, "postmaster"),
        ({"To": "=?utf-8?q?J=C3=B6rg?=<j@example.com>"}, "j@example.com"),
        ({"Subject": "Grüße, and a subject that has to be folded " * 5}, "ann@example.org"),
    ],
)
def test_unusual_but_valid_headers_are_sent(
    j: Journal, server: Server, kind: type[Message], headers: dict[str, str], recipient: str
) -> None:
    assert mail_twice(j, server, message_of(kind, **headers)) is None
    assert [envelope.rcpt_tos for envelope in server.envelopes] == [[recipient]]


@with_each_message_class
@pytest.mark.parametrize("name", ["Subject", "X-Order", "Reply-To"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r", " =?utf-8?q?=0A=0Amore?="], ids=repr)
def test_line_break_never_damages_the_later_headers(
    j: Journal, server: Server, kind: type[Message], name: str, ending: str
) -> None:
    message = message_of(kind)
    del message["X-Last"]
    with contextlib.suppress(ValueError):  # Some versions of Python refuse some of these values themselves.
        message[name] = f"help@example.org{ending}"
    message["X-Last"] = "intact"

    if error := mail_twice(j, server, message):
        assert f"the header {name!r} has a line break" in error
        assert server.envelopes == []
    else:
        [received] = server.messages()
        assert (received["X-Last"], received.get_payload()) == ("intact", "Thanks\r\n")


def test_line_break_in_the_header_of_an_attachment_is_refused(j: Journal, server: Server) -> None:
    message = new_message()
    message.add_attachment("total: 12", filename="invoice.txt")
    next(message.iter_attachments()).set_raw("Content-Description", "Invoice\n\nof May")

    assert "the header 'Content-Description' has a line break" in str(mail_twice(j, server, message))


def test_line_break_in_the_sender_is_not_permanent(send: Send) -> None:
    message = new_message(From="")
    message.set_raw("From", "shop@example.org\nX-Other: 1")

    with pytest.raises(NotPerformed, match="the header 'From' has a line break") as raised:
        send(message)
    assert raised.type is NotPerformed


@pytest.mark.parametrize(
    "headers, sender, recipient",
    [
        ({"To": "", "Bcc": "bob@example.org"}, "shop@example.org", "bob@example.org"),
        ({"Sender": "bot@example.org"}, "bot@example.org", "ann@example.org"),
        ({"From": "büro@bücher.example", "To": "jörg@example.org"}, "büro@bücher.example", "jörg@example.org"),
        (
            {"Resent-Date": "1 Jan 2026 00:00 +0000", "Resent-From": "a@example.org", "Resent-To": "b@example.org"},
            "a@example.org",
            "b@example.org",
        ),
    ],
)
def test_envelope_follows_the_headers(
    send: Send, server: Server, headers: dict[str, str], sender: str, recipient: str
) -> None:
    send(new_message(**headers))

    (envelope,) = server.envelopes
    assert (envelope.mail_from, envelope.rcpt_tos) == (sender, [recipient])
    assert b"Bcc" not in envelope.content


def test_text_arrives_unchanged(send: Send, server: Server) -> None:
    send(new_message(text := "Grüße\n.\n..two\nFrom me\n"))

    assert server.messages()[0].get_content() == text.replace("\n", "\r\n")
    assert server.envelopes[0].mail_options == ["BODY=8BITMIME"]


def test_8bitmime_is_not_requested_unless_the_server_offers_it(send: Send, server: Server) -> None:
    server.faults = {"250-8BITMIME": "250-DSN"}

    send(new_message("Grüße"))

    assert server.envelopes[0].mail_options == []


@pytest.mark.parametrize("to, has_raw_subject", [("ann@example.org", False), ("jörg@example.org", True)])
def test_headers_are_sent_as_utf8_only_if_an_address_needs_it(
    send: Send, server: Server, to: str, has_raw_subject: bool
) -> None:
    send(new_message(To=to, Subject="Grüße"))

    (envelope,) = server.envelopes
    assert f"To: {to}".encode() in envelope.content
    assert ("Grüße".encode() in envelope.content) == has_raw_subject


def test_open_connection_can_be_used_again_after_a_refusal(send: Send, server: Server) -> None:
    server.faults = {STEPS["RCPT"]: "450 greylisted"}
    with server.connect() as connection:
        with pytest.raises(NotPerformed):
            send(new_message(), connection)
        send(new_message(), connection)

    assert [envelope.rcpt_tos for envelope in server.envelopes] == [["ann@example.org"]]


def test_open_connection_is_closed_after_an_unexpected_reply(send: Send, server: Server) -> None:
    server.faults = {STEPS["MAIL"]: "garbage"}
    with server.connect() as connection:
        with pytest.raises(NotPerformed):
            send(new_message(), connection)

        assert connection.sock is None


@pytest.mark.parametrize("closer", ["client", "server"])
def test_closed_connection_is_reported_with_the_fix(send: Send, server: Server, closer: str) -> None:
    connection = server.connect()
    if closer == "client":
        connection.quit()
    else:
        server.faults = {STEPS["MAIL"]: "disconnect"}

    with pytest.raises(NotPerformed, match="pass a function that connects"):
        send(new_message(), connection)


def test_function_that_connects_is_not_advised_if_it_was_passed(send: Send, server: Server) -> None:
    server.faults = {STEPS["MAIL"]: "disconnect"}

    with pytest.raises(NotPerformed, match=r"the message was not sent$"):
        send(new_message())


def test_subclass_without_a_socket_can_send(send: Send, server: Server) -> None:
    with server.connect() as connection:

        class Relay(smtplib.SMTP):
            def send(self, data: Any) -> None:
                connection.send(data)

            def getreply(self) -> tuple[int, bytes]:
                return connection.getreply()

        send(new_message(), Relay(local_hostname="localhost"))

    assert len(server.envelopes) == 1


def test_threads_can_share_an_open_connection(send: Send, server: Server) -> None:
    with server.connect() as connection, ThreadPoolExecutor(8) as pool:
        ids = list(pool.map(lambda number: send(new_message(), connection, number), range(16)))

    assert sorted(message["Message-ID"] for message in server.messages()) == sorted(ids)


def test_host_name_instead_of_a_connection_is_rejected(send: Send) -> None:
    with pytest.raises(TypeError, match="function that returns one, not str"):
        send(new_message(), "localhost")

    assert send(new_message())


def send_receipt(server: Server, order: int) -> str:
    return smtp.send(server.connect, new_message(Subject=str(order)))


def receipts(server: Server, event: Committed) -> list[Intent]:
    run = partial(send_receipt, server, event.data)
    return [Intent(event.effect_key("receipt"), run, idempotent=False, permanent=REFUSALS)]


def test_events_wait_until_the_login_works(j: Journal, server: Server) -> None:
    j.append_all("orders", [(str(order), order) for order in range(20)])
    server.requires_login = True
    assert j.recover(0, intents=partial(receipts, server)).stopped

    server.requires_login = False
    j.recover(0, intents=partial(receipts, server))
    assert [int(message["Subject"]) for message in server.messages()] == list(range(20))


def test_refused_content_holds_up_no_other_event(j: Journal, server: Server) -> None:
    j.append_all("orders", [(str(order), order) for order in range(3)])
    server.faults = {FINAL: "552 too large"}

    assert j.recover(0, intents=partial(receipts, server)).failed_permanently == 1
    assert [int(message["Subject"]) for message in server.messages()] == [1, 2]


def test_refused_content_has_the_attributes_of_smtplib(send: Send, server: Server) -> None:
    server.faults = {FINAL: "552 too large"}

    with pytest.raises(smtplib.SMTPDataError) as raised:
        send(new_message())
    assert (raised.value.smtp_code, raised.value.smtp_error) == (552, b"too large")


def test_address_that_the_server_does_not_support_can_be_permanent(j: Journal, server: Server) -> None:
    def greet(to: str) -> object:
        return j.effect(to, run=lambda: smtp.send(server.connect, new_message(To=to)), permanent=REFUSALS)

    server.supports_utf8 = False
    with pytest.raises(EffectFailedError, match="needs SMTPUTF8") as raised:
        greet("jörg@example.org")
    assert raised.value.record.reason == "permanent"
    assert isinstance(greet("ann@example.org"), Accepted)


@pytest.mark.parametrize(
    "reply, fault",
    [
        (STEPS["MAIL"], "530 log in first"),
        (STEPS["MAIL"], "550 unknown sender"),
        (STEPS["RCPT"], "535 expired"),
        (STEPS["DATA"], "530 log in first"),
        (FINAL, "530 log in first"),
        (FINAL, "550 5.4.5 daily limit exceeded"),
        (STEPS["RCPT"], "553 5.1.8 unknown domain of the sender"),
    ],
)
def test_refusal_of_the_caller_is_a_plain_not_performed(send: Send, server: Server, reply: str, fault: str) -> None:
    server.faults = {reply: fault}

    with pytest.raises(NotPerformed, match=fault) as raised:
        send(new_message())
    assert raised.type is NotPerformed


def test_failed_login_is_a_plain_not_performed(send: Send) -> None:
    def log_in() -> smtplib.SMTP:
        raise smtplib.SMTPAuthenticationError(535, b"expired")

    with pytest.raises(NotPerformed, match="535") as raised:
        send(new_message(), log_in)
    assert raised.type is NotPerformed


# The rules for all helpers


def test_helper_outside_an_effect_raises(j: Journal, server: Server) -> None:
    with pytest.raises(RuntimeError, match=r"smtp\.send\(\) was called outside an effect"):
        j.step("mail", lambda: smtp.send(server.connect, new_message()))


def test_helper_in_a_lookup_raises(j: Journal, server: Server) -> None:
    """Its `NotPerformed` would make the effect run again."""
    mail = partial(smtp.send, server.connect, new_message())
    ask = partial(smtp.send, server.connect, new_message(To=""))
    server.faults = {FINAL: "disconnect"}

    for problem in ("SMTPServerDisconnected", "was called in a lookup"):
        with pytest.raises(EffectUnresolvedError, match=problem):
            j.effect("mail", run=mail, reconcile=ask, grace=0)

    assert len(server.envelopes) == 1


def test_second_helper_in_an_attempt_raises(j: Journal, server: Server) -> None:
    """Its `NotPerformed` would repeat the first one."""

    def mail() -> None:
        smtp.send(server.connect, new_message())
        with contextlib.closing(sqlite3.connect(":memory:")) as db, pytest.raises(RuntimeError):
            sql.once(db, lambda: None)
        smtp.send(server.connect, new_message(To=""))

    with pytest.raises(EffectUnresolvedError, match=r"has already called smtp\.send\(\)"):
        j.effect("mail", run=mail, permanent=RuntimeError)

    assert j.effect("mail", run=mail) == Uncertain()
    assert len(server.envelopes) == 1


@pytest.mark.parametrize("fault, reason", [("550 no such user", "permanent"), ("450 mailbox busy", "not-performed")])
def test_refused_recipient_can_be_declared_permanent(j: Journal, server: Server, fault: str, reason: str) -> None:
    server.faults = {STEPS["RCPT"]: fault}

    with pytest.raises(EffectFailedError, match=fault) as raised:
        j.effect("mail", run=partial(send_receipt, server, 7), permanent=smtplib.SMTPRecipientsRefused)

    assert raised.value.record.reason == reason


def test_declared_error_after_the_message_is_an_unknown_outcome(j: Journal, server: Server) -> None:
    def greet() -> None:
        smtp.send(server.connect, new_message())
        raise ConnectionError

    with pytest.raises(EffectUnresolvedError):
        j.effect("mail", run=greet, not_performed=ConnectionError)


def test_exception_after_the_last_write_is_an_unknown_outcome(send: Send, server: Server) -> None:
    class Limited(smtplib.SMTP):
        def send(self, s: Any) -> None:
            super().send(s)
            if isinstance(s, bytes) and s.endswith(b".\r\n"):
                self.getreply()
                raise RuntimeError("time limit")  # As a signal handler does.

    with pytest.raises(EffectUnresolvedError):
        send(new_message(), lambda: Limited(server.hostname, server.port, "localhost"))

    assert len(server.envelopes) == 1


def test_declared_error_instead_of_the_final_reply_is_an_unknown_outcome(j: Journal, server: Server) -> None:
    def mail() -> str:
        return smtp.send(server.connect, new_message())

    server.faults = {FINAL: "disconnect"}
    with pytest.raises(EffectUnresolvedError):
        j.effect("mail", run=mail, not_performed=OSError)


@pytest.mark.parametrize("step", [STEPS["RCPT"], FINAL])
def test_rejected_retry_of_a_delivered_mail_is_not_permanent(j: Journal, server: Server, step: str) -> None:
    j.append("orders", 1, op_id="a")
    send = partial(smtp.send, server.connect, new_message())
    receipt = Intent("mail", send, idempotent="forever", permanent=REFUSALS)
    server.faults[FINAL] = "disconnect"
    j.recover(0, intents=lambda _: [receipt])

    server.faults[step] = "552 mailbox full"
    settled = j.recover(0, intents=lambda _: [receipt])

    assert settled.stopped
    assert (settled.failed_permanently, len(server.envelopes)) == (0, 1)


def test_message_without_a_date_gets_one_and_passes_a_strict_server(send: Send, server: Server) -> None:
    server.requires_date = True
    message, start = new_message(), datetime.now(UTC).replace(microsecond=0)

    send(message)

    (received,) = server.messages()
    assert start <= received["Date"].datetime <= datetime.now(UTC)
    assert "Date" not in message


def test_message_keeps_its_own_date(send: Send, server: Server) -> None:
    send(new_message(Date="Mon, 04 Jan 2027 09:00:00 +0100"))

    assert server.messages()[0].get_all("Date") == ["Mon, 04 Jan 2027 09:00:00 +0100"]
