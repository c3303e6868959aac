"""A payment provider (localstripe) and a mail server (aiosmtpd)."""

import asyncio
import contextlib
import email
import email.policy
import threading
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Literal

from aiohttp import web
from aiosmtpd.smtp import SMTP

# localstripe uses an old aiohttp API.
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    from localstripe import resources, server, webhooks

CARDS = {"good": "4242424242424242", "declined": "4000000000000341"}
WEBHOOK_SECRET = "whsec_billing"  # noqa: S105 - only for localstripe

Fault = Literal["refuse", "lose-response"] | None
"""With "refuse", a server answers with an error.

With "lose-response", it acts and then breaks the connection.
"""


class Providers:
    """Both servers, with their records in memory.

    localstripe has global state, so run one instance at a time.

    Attributes:
        on_event: Called before a server responds, with the event, a
            description and the client's port.
        mails: The subject of each accepted message.
        charge_fault: How requests for a charge fail.
        lookup_fault: How requests for a list of charges fail.
        refund_fault: How requests for a refund fail.
        mail_fault: How messages fail.
    """

    def __init__(self, on_event: Callable[[str, str, int], object]) -> None:
        self.on_event = on_event
        self.mails: list[str] = []
        self.charge_fault: Fault = None
        self.lookup_fault: Fault = None
        self.refund_fault: Fault = None
        self.mail_fault: Fault = None
        self._loop: asyncio.AbstractEventLoop

    def records(self, kind: str) -> list[Any]:
        """Return localstripe's objects of one kind, such as "charge"."""
        items = list(resources.store.values())
        return [item for item in items if item.object == kind]

    def charges(self, *, paid: bool = True) -> list[str]:
        """Return the invoice IDs of the successful or the declined charges."""
        return [
            charge.metadata["invoice"]
            for charge in self.records("charge")
            if charge.paid == paid
        ]

    def add_customer(self, name: str, card: str) -> None:
        """Create `cus_NAME` with two cards, and choose one as the default.

        The cards are `card_NAME_good` and `card_NAME_declined`.
        """

        async def add() -> None:  # localstripe starts a task for each event.
            customer = _store_as(resources.Customer(), f"cus_{name}")
            for kind, number in CARDS.items():
                token = resources.Token(
                    card={
                        "number": number,
                        "exp_month": 12,
                        "exp_year": 2099,
                        "cvc": "123",
                    }
                )
                _store_as(token.card, f"card_{name}_{kind}")
                # POST /v1/customers/ID/sources
                add_source = resources.Customer._api_add_source  # noqa: SLF001
                add_source(customer.id, token.id)
            customer.default_source = f"card_{name}_{card}"

        asyncio.run_coroutine_threadsafe(add(), self._loop).result()

    def send_webhooks(self, url: str) -> None:
        """Report each update of a customer to `url` twice, as Stripe may."""
        for name in ("first", "repeat"):
            webhooks.register_webhook(
                name, url, WEBHOOK_SECRET, ["customer.updated"]
            )

    @contextlib.contextmanager
    def running(self) -> Iterator[dict[str, str]]:
        """Serve in a thread, and yield the service's environment variables."""
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            self._loop, stack = runner.get_loop(), contextlib.AsyncExitStack()
            thread = threading.Thread(target=self._loop.run_forever)
            thread.start()
            try:
                yield asyncio.run_coroutine_threadsafe(
                    stack.enter_async_context(self._serve()), self._loop
                ).result()
            finally:
                self._loop.call_soon_threadsafe(self._loop.stop)
                thread.join()
                runner.run(stack.aclose())

    @contextlib.asynccontextmanager
    async def _serve(self) -> AsyncIterator[dict[str, str]]:
        # localstripe would rewrite a fixed file after every change.
        resources.store.dump_to_disk = lambda: None
        resources.store.clear()
        application = web.Application(
            middlewares=[self._observe, *server.app.middlewares]
        )
        for route in server.app.router.routes():
            application.router.add_route(
                route.method, route.resource.canonical, route.handler
            )
        http = web.AppRunner(application)
        await http.setup()
        await web.TCPSite(http, "127.0.0.1", 0).start()
        smtp = await self._loop.create_server(
            lambda: SMTP(self, hostname="localhost"), "127.0.0.1", 0
        )
        yield {
            "STRIPE_KEY": "sk_test_billing",
            "STRIPE_URL": f"http://127.0.0.1:{http.addresses[0][1]}",
            "STRIPE_WEBHOOK_SECRET": WEBHOOK_SECRET,
            "SMTP_HOST": f"127.0.0.1:{smtp.sockets[0].getsockname()[1]}",
        }
        smtp.close()
        await http.cleanup()

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        fault: Fault = None
        route = (request.method, request.path)
        if route == ("GET", "/v1/charges"):
            fault = self.lookup_fault
        elif route == ("POST", "/v1/refunds"):
            fault = self.refund_fault
        elif route == ("POST", "/v1/charges"):
            fault, peer = (
                self.charge_fault,
                request.get_extra_info("peername", ("", 0)),
            )
            self.on_event(
                "charge-received",
                (await request.post())["metadata[invoice]"],
                peer[1],
            )
        if fault == "refuse":
            return web.json_response(
                {"error": {"type": "api_error", "message": "Stripe is down"}},
                status=503,
            )
        response = await handler(request)
        if fault == "lose-response" and request.transport is not None:
            request.transport.abort()
        return response

    async def handle_RCPT(  # noqa: N802 - aiosmtpd calls this name
        self,
        _server: SMTP,
        session: Any,
        envelope: Any,
        address: str,
        _options: Any,
    ) -> str:
        """Accept a recipient. The message has not been sent yet."""
        self.on_event("mail-started", address, session.peer[1])
        if self.mail_fault == "refuse":
            return "451 Try again later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(  # noqa: N802 - aiosmtpd calls this name
        self, connection: Any, session: Any, envelope: Any
    ) -> str:
        """Store a message."""
        self.mails.append(
            str(
                email.message_from_bytes(
                    envelope.content, policy=email.policy.default
                )["Subject"]
            )
        )
        self.on_event("mail-stored", self.mails[-1], session.peer[1])
        if self.mail_fault == "lose-response":
            connection.transport.abort()
        return "250 OK"


def _store_as(resource: Any, new_id: str) -> Any:
    """Give one of localstripe's objects an ID that is easier to type."""
    resources.store[f"{resource.object}:{new_id}"] = resources.store.pop(
        f"{resource.object}:{resource.id}"
    )
    resource.id = new_id
    return resource
