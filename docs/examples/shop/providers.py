"""A local payment provider (localstripe) and mail server (aiosmtpd).

Both keep their records in memory.
"""

import asyncio
import contextlib
import email
import threading
import warnings
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from aiohttp import web
from aiosmtpd.smtp import SMTP

# localstripe uses an old aiohttp API.
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    from localstripe import resources, server

CARDS = {
    "good": "4242424242424242",
    "declined": "4000000000000341",
    "poison": None,
}


class Providers:
    """Both servers.

    localstripe has global state, so run one instance at a time.

    Attributes:
        on_event: Called before a server responds, with the event, a
            description and the client's port.
        mails: The order ID and subject of each accepted message.
    """

    def __init__(self, on_event: Callable[[str, str, int], object]) -> None:
        self.on_event = on_event
        self.mails: list[tuple[str, str]] = []

    def charges(self) -> list[str]:
        """Return the order ID of each successful charge."""
        return [
            item.description
            for item in list(resources.store.values())
            if item.object == "charge" and item.paid
        ]

    @contextlib.contextmanager
    def running(self) -> Iterator[dict[str, str]]:
        """Serve in a thread, and yield the shop's environment variables."""
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            loop, stack = runner.get_loop(), contextlib.AsyncExitStack()
            thread = threading.Thread(target=loop.run_forever)
            thread.start()
            try:
                yield asyncio.run_coroutine_threadsafe(
                    stack.enter_async_context(self._serve()), loop
                ).result()
            finally:
                loop.call_soon_threadsafe(loop.stop)
                thread.join()
                runner.run(stack.aclose())

    @contextlib.asynccontextmanager
    async def _serve(self) -> AsyncIterator[dict[str, str]]:
        # localstripe would rewrite a fixed file after every change.
        resources.store.dump_to_disk = lambda: None
        resources.store.clear()
        for name, number in CARDS.items():
            customer = resources.Customer()
            resources.store[f"customer:cus_{name}"], customer.id = (
                customer,
                f"cus_{name}",
            )
            if number:
                token = resources.Token(
                    card={
                        "number": number,
                        "exp_month": 12,
                        "exp_year": 2099,
                        "cvc": "123",
                    }
                )
                # POST /v1/customers/ID/sources
                add_source = resources.Customer._api_add_source  # noqa: SLF001
                add_source(customer.id, token.id)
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
        smtp = await asyncio.get_running_loop().create_server(
            lambda: SMTP(self, hostname="localhost"), "127.0.0.1", 0
        )
        yield {
            "STRIPE_KEY": "sk_test_shop",
            "STRIPE_URL": f"http://127.0.0.1:{http.addresses[0][1]}",
            "SMTP_HOST": f"127.0.0.1:{smtp.sockets[0].getsockname()[1]}",
        }
        smtp.close()
        await http.cleanup()

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        if request.method == "POST" and request.path == "/v1/charges":
            peer = request.get_extra_info("peername", ("", 0))
            self.on_event(
                "charge-received",
                (await request.post())["description"],
                peer[1],
            )
        return await handler(request)

    async def handle_RCPT(  # noqa: N802 - aiosmtpd calls this name
        self,
        _server: SMTP,
        session: Any,
        envelope: Any,
        address: str,
        _options: Any,
    ) -> str:
        """Accept a recipient. The message has not been sent yet."""
        envelope.rcpt_tos.append(address)
        self.on_event("mail-started", address, session.peer[1])
        return "250 OK"

    async def handle_DATA(  # noqa: N802 - aiosmtpd calls this name
        self, _server: SMTP, session: Any, envelope: Any
    ) -> str:
        """Store a message."""
        message = email.message_from_bytes(envelope.content)
        self.mails.append(
            (str(message.get_payload()).strip(), str(message["Subject"]))
        )
        self.on_event("mail-stored", " ".join(self.mails[-1]), session.peer[1])
        return "250 OK"
