import os
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import httpx

from journal import NotPerformed, current_attempt
from journal.contrib import http

DECLINES = {"no_free_slot", "unsupported_language", "card_declined"}
client = httpx.Client(timeout=20)


class Declined(Exception):
    is_answer = True  # Believe it even with status 409.


def url(provider: str, path: str) -> str:
    return os.environ[f"{provider.upper()}_URL"] + path


def error_code(response: httpx.Response) -> Any:
    try:
        return response.json().get("error")
    except ValueError:  # a gateway's HTML page
        return None


def post(provider: str, path: str, **body: object) -> str:
    request = client.build_request("POST", url(provider, path), json=body)
    try:
        return str(http.send(client, request).json()["id"])
    except httpx.HTTPStatusError as error:
        code = error_code(error.response)
        is_unpaid = provider == "bank" and error.response.status_code == 402
        if code in DECLINES or is_unpaid:
            raise Declined(code) from error
        raise


def lookup(provider: str) -> Callable[..., str]:
    def find(*_: object) -> str:
        key = current_attempt().idempotency_key
        response = client.get(url(provider, f"/requests/{key}"))
        if error_code(response) in {"no_such_request", *DECLINES}:
            raise NotPerformed("not found")
        return str(response.raise_for_status().json()["id"])

    return find


def options(provider: str, **others: Any) -> dict[str, Any]:
    return {"provider": provider, **others}


KEYS = timedelta(hours=23)
BOARD = options("board", reconcile=lookup("board"))
AGENCY = options("agency", reconcile=lookup("agency"), idempotent=KEYS)
BANK = options("bank", reconcile="repeat", idempotent=KEYS)
MODEL = options("model", idempotent="forever", on_uncertain="continue")
MAILER = options("mailer", on_uncertain="continue")
