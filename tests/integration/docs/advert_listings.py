"""Calls into the listings of the production service, which can only be imported once a test has written them."""

from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

import httpx

from journal import Journal

AD = "advert-1"

Answer = Callable[[httpx.Request], httpx.Response]


def connect(answer: Answer) -> Any:
    """Return the guide's `Providers`, with one function that answers for all of them."""
    client = httpx.Client(base_url="http://x", transport=httpx.MockTransport(answer))
    return import_module("providers").Providers(*5 * [client])


def steps_with(j: Journal, answer: Answer) -> Any:
    return partial(import_module("process").steps, j, connect(answer))


def submit(j: Journal, ad: str = AD) -> None:
    adverts = import_module("adverts")
    j.execute(adverts.submit, ad, adverts.Submitted("Piano", 900), key=f"{ad}/submit")
