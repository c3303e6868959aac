"""A service whose provider can fail, for the tests of handling an incident with `Admin`, the commands and the UI."""

import contextlib
import threading
from collections.abc import Collection, Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self

import pytest
from msgspec.structs import replace

import journal
from journal import Committed, Intent, Journal, Key, NotPerformed
from journal._base.codec.keys import encode_key
from journal._base.format.records import LATE, VIA_RUN
from journal._base.storage import Write
from journal._engine.effects.ledger import read_effect
from journal._engine.effects.reading import read_events
from journal.admin import Admin
from journal.testing import ManualClock


class Invoices:
    """A consumer named "collect" that charges each invoice once, and continues past an uncertain charge.

    Each customer has a stream. The key of a charge is `("charge", invoice_id)`.

    Attributes:
        failure: Raised by each charge. `ConnectionError` is definite, `PermissionError` is permanent, and
            `TimeoutError` is ambiguous.
        charges: The ID of each invoice that was charged.
        result: If set, each charge returns this instead of an ID such as "ch-1".
    """

    def __init__(self, location: Any, **options: Any) -> None:
        self.location = location
        self.clock = ManualClock()
        self.failure: type[Exception] | None = None
        self.charges: list[str] = []
        self.result: object = None
        self._options = options
        self._journal: Journal | None = None

    @property
    def j(self) -> Journal:
        """The journal, which is reopened after `close`."""
        if self._journal is None:
            self._journal = journal.open(self.location, create=True, clock=self.clock, **self._options)
        return self._journal

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def close(self) -> None:
        """Close the journal, for example so that a command can open it in this process."""
        if self._journal is not None:
            self._journal.close()
            self._journal = None

    def submit(self, *ids: str, customer: str = "ann") -> None:
        self.j.append_all(customer, [(invoice_id, {"id": invoice_id, "customer": customer}) for invoice_id in ids])

    def intents(self, event: Committed) -> list[Intent]:
        charge = Intent(
            ("charge", event.op_id),
            run=partial(self._request_payment, event.op_id),
            idempotent=False,
            not_performed=ConnectionError,
            permanent=PermissionError,
            on_uncertain="continue",
        )
        return [charge]

    def recover(self) -> journal.Settled:
        return self.j.recover("collect", intents=self.intents, start="beginning")

    def fail(self, *ids: str, failure: type[Exception] = TimeoutError, customer: str = "ann") -> None:
        """Submit invoices while the provider fails. By default, their charges become uncertain."""
        self.submit(*ids, customer=customer)
        self.failure = failure
        # A call stops at the first charge that times out, and only the next call marks that charge as uncertain.
        for _ in range(len(ids) + 1):
            self.recover()
        self.failure = None

    def duplicate(self, invoice_id: str) -> Key:
        """Make the charge of a new invoice a known duplicate, and return its key."""
        self.fail(invoice_id)
        key = ("charge", invoice_id)
        self.admin.resolve(key, NotPerformed("not found"), resend=True, actor="ben", reason="asked")
        self.recover()
        report_success_late(self.j, key, b'"ch-late"')
        return key

    def _request_payment(self, invoice_id: str) -> object:
        if self.failure:
            raise self.failure(f"the provider is down (invoice {invoice_id})")
        self.charges.append(invoice_id)
        return self.result or f"ch-{len(self.charges)}"


class Outage:
    """A mailer, played by a real HTTP server, has answered 504 to 24 mails and now works again.

    The mails are uncertain, and their consumer has continued past them. Use this class in a `with` block.

    Args:
        lost: The invoices whose mails the mailer dropped. It delivered the others before it answered 504.

    Attributes:
        mails: The invoice of each mail that was delivered.
    """

    INVOICES = range(1000, 1024)

    def __init__(self, location: Path, lost: Collection[int] = ()) -> None:
        self.location = location
        self.mails: list[int] = []
        self._lost = lost
        self._is_down = True
        self._stack = contextlib.ExitStack()

    def __enter__(self) -> Self:
        import httpx

        self._client = self._stack.enter_context(httpx.Client(base_url=self._serve(), trust_env=False, timeout=60))
        with journal.open(self.location, create=True) as j:
            for invoice in self.INVOICES:
                j.append("reminders", invoice, op_id=f"remind-{invoice}")
                self._recover(j)
            self._recover(j)
        self._is_down = False
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def assert_cleared(self) -> None:
        """Run the consumer, and check that no operator is needed and that each mail was delivered once."""
        with journal.open(self.location, create=True) as j:
            self._recover(j)
            assert not j.admin.status().needs_operator
        assert sorted(self.mails) == list(self.INVOICES)

    def _recover(self, j: Journal) -> None:
        j.recover("remind", intents=self._intents)

    def _intents(self, event: Committed) -> list[Intent]:
        from journal.contrib import http

        def mail() -> None:
            http.send(self._client, self._client.build_request("POST", f"/mails/{event.data}"))

        return [Intent(event.effect_key("mail"), run=mail, idempotent=False, grace=0, on_uncertain="continue")]

    def _answer(self, invoice: int) -> int:
        is_dropped = self._is_down and invoice in self._lost
        if not is_dropped:
            self.mails.append(invoice)
        return 504 if self._is_down else 200

    def _serve(self) -> str:
        answer = self._answer

        class Provider(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.send_response(answer(int(self.path.removeprefix("/mails/"))))
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_: Any) -> None:
                pass

        server = self._stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Provider))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self._stack.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"


def report_success_late(j: Journal, key: Any, proof: bytes) -> None:
    """Store what the owner of an effect's first attempt sends after a network partition."""
    state = read_effect(j._store, encode_key(key))
    assert state is not None
    intent = read_events(j._store, state)[-1].record
    late = replace(intent, phase=LATE, via=VIA_RUN, reason="accepted", proof=proof)
    j._run(write for write in [Write(records=[late])])


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def invoices(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Invoices]:
    """Provide the service on each store, and verify the journal afterwards."""
    location = tmp_path / "invoices" if request.param == "lmdb" else request.getfixturevalue("empty_postgres_journal")
    with contextlib.closing(Invoices(location)) as service:
        yield service
        assert list(service.j.store.verify()) == []
