"""A local Stripe that can fail.

localstripe makes the charges and refunds, declines cards and checks the API key. It has neither idempotency keys nor
limits, though, so this module adds them as these pages describe them:

- https://docs.stripe.com/api/idempotent_requests
- https://docs.stripe.com/error-low-level
- https://docs.stripe.com/rate-limits
"""

import asyncio
import threading
from collections.abc import Iterable
from typing import Any

from aiohttp import web
from localstripe import resources

from docs.examples.shop.providers import Providers

CUSTOMER = "cus_buyer"
UNSTORED_STATUSES = (400, 401)
"""Stripe sends these before it begins to execute a request."""


class StripeServer(Providers):
    """Answers a repeated charge with the first response, or with a 409 while the first request is still running.

    Each request for a charge gets the next of the scripted answers, and after those the normal one:

    - "429", "lock timeout" and "503" turn the request away without looking at its key.
    - "lost" executes it and resets the connection, while "504" and "499" replace its response with a gateway's page.
    - "decline" executes it with a card that is declined, and "lost decline" also resets the connection.
    - "500" executes it, and stores an internal error as its response.

    A request is only executed if its key is new, so a "decline" that follows a success replays that success.

    Attributes:
        answered: The answer that each request for a charge has got.
        may_finish: Clear this to keep a charge running after its connection has been reset.
        responses: The status and body that are stored under each key.
    """

    def __init__(self) -> None:
        super().__init__(on_event=lambda *_: None)
        self.answered: list[str] = []
        self.may_finish = threading.Event()
        self.may_finish.set()
        self.responses: dict[str, tuple[int, bytes]] = {}
        self._script: list[str] = []
        self._running: set[str] = set()

    def start_with(self, answers: Iterable[str]) -> None:
        """Forget all charges and keys, and script the next answers."""
        self._script = list(answers)
        self.answered = []
        self.responses = {}
        for name, item in list(resources.store.items()):
            if item.object in ("charge", "refund"):
                del resources.store[name]

    def payments(self) -> list[str]:
        """Return "paid", "refunded" or "declined" for each charge."""
        charges = [item for item in list(resources.store.values()) if item.object == "charge"]
        return [_describe(charge) for charge in charges]

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        is_charge = (request.method, request.path) == ("POST", "/v1/charges")
        is_authorized = request.headers["Authorization"].startswith("Bearer sk_")
        if not (is_charge and is_authorized):
            return await handler(request)

        answer = self._script.pop(0) if self._script else "normal"
        self.answered.append(answer)
        match answer:
            case "429":
                return _error(429, "rate_limit")
            case "lock timeout":
                return _error(429, "lock_timeout", headers={"Stripe-Should-Retry": "true"})
            case "503":
                return _error(503, None)

        key = request.headers["Idempotency-Key"]
        if key in self._running:
            return _error(409, "idempotency_key_in_use")
        self._running.add(key)
        outcome = self.responses.get(key) or await self._execute(request, handler, answer)
        if answer in ("lost", "lost decline"):
            await self._lose_response(request)
        self._running.remove(key)
        status, body = outcome
        if status not in UNSTORED_STATUSES:
            self.responses[key] = outcome

        if answer in ("504", "499"):
            return web.Response(status=int(answer), text="<h1>No response from upstream</h1>", content_type="text/html")
        headers = {"Stripe-Should-Retry": "false"} if status == 500 else None  # A retry would only replay the error.
        return web.json_response(body=body, status=status, headers=headers)

    async def _execute(self, request: Any, handler: Any, answer: str) -> tuple[int, bytes]:
        """Charge the customer's card, and return the status and body of the response."""
        card_owner = "cus_declined" if answer in ("decline", "lost decline") else "cus_good"
        resources.store[f"customer:{CUSTOMER}"] = resources.store[f"customer:{card_owner}"]
        response = await handler(request)
        if answer == "500":
            response = _error(500, None)
        return response.status, response.body

    async def _lose_response(self, request: Any) -> None:
        request.transport.abort()
        if not self.may_finish.is_set():  # Otherwise, store the response before a repeat can arrive.
            await asyncio.to_thread(self.may_finish.wait)


def _error(status: int, code: str | None, headers: dict[str, str] | None = None) -> web.Response:
    error = {"type": "api_error" if status >= 500 else "invalid_request_error", "code": code}
    return web.json_response({"error": error}, status=status, headers=headers)


def _describe(charge: Any) -> str:
    if not charge.paid:
        return "declined"
    return "refunded" if charge.amount_refunded == charge.amount else "paid"
