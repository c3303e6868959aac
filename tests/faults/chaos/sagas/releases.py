"""The saga in both releases. The new one inserts the step "screen", and retires "redeem"."""

import asyncio
import os
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import Any, Final

from journal import NotPerformed, Saga, SagaState, Step, Undo, Wait
from tests.faults.chaos.provider import DeclinedError, Request
from tests.faults.chaos.sagas.orders import NEW, OLD
from tests.faults.chaos.site import Site

CRASH_POINTS: Final = ("before-step", "after-step", "before-undo", "after-undo")
REPLY_SECONDS_MAX: Final = 0.03
HASTY_TIMEOUT: Final = timedelta(seconds=0.2)
DEDUPLICATED: Final = ("charge", "undo charge")
"""The provider ignores repeats of these. It would carry out any other request twice."""


@dataclass(frozen=True)
class Order:
    approval: str


def send(site: Site, action: str, saga: SagaState[Order], result: str = "") -> str:
    """Make a request. An undo passes on the receipt of its step."""
    kind = "undo" if action.startswith("undo ") else "step"
    key = f"{saga.id}/{action}"
    site.crash_points.reach(f"before-{kind}")
    reply = site.provider.ask(Request(action, key, os.getpid(), key, result, is_idempotent=action in DEDUPLICATED))
    site.crash_points.reach(f"after-{kind}")
    time.sleep(random.uniform(0, REPLY_SECONDS_MAX))
    if reply.outcome == "declined":
        raise DeclinedError(action)
    if reply.outcome == "throttled":
        raise NotPerformed("throttled")
    if reply.outcome != "answered":
        raise TimeoutError("no reply")
    return reply.receipt


def look_up(site: Site, action: str, saga: SagaState[Order], _result: str = "") -> str:
    return site.provider.look_up(f"{saga.id}/{action}")


def as_coroutine_function(function: Callable[..., str]) -> Callable[..., Any]:
    async def call(*arguments: object) -> str:
        return await asyncio.to_thread(function, *arguments)

    return call


def build_saga(site: Site, release: int, *, is_async: bool = False) -> Saga[Order]:
    def options(action: str) -> dict[str, Any]:
        functions = {"run": partial(send, site, action), "reconcile": partial(look_up, site, action)}
        if is_async:
            functions = {name: as_coroutine_function(function) for name, function in functions.items()}
        return functions | {"idempotent": "forever" if action in DEDUPLICATED else False}

    def undoable(name: str, **more: Any) -> Step[Order]:
        return Step(name, **options(name), undo=Undo(**options(f"undo {name}")), **more)

    steps = [
        undoable("reserve"),
        *([undoable("screen")] if release == NEW else []),
        undoable("redeem", when=lambda _: release == OLD),
        undoable("charge", provider="payments"),
        Wait("patient", timeout=None, when=lambda order: order.approval == "patient"),
        Wait("hasty", timeout=HASTY_TIMEOUT, when=lambda order: order.approval == "hasty"),
        undoable("insure", optional=True),
        Step("ship", **options("ship"), undo="impossible"),
        Step("invoice", **options("invoice"), undo=None),
    ]
    on_done, on_undone = (Step(name, **options(name)) for name in ("thank", "apologize"))
    return Saga("order", Order, steps, permanent=DeclinedError, on_done=on_done, on_undone=on_undone)
