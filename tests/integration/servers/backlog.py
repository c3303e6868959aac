"""A service that calls `recover` with a timeout, and then leaves the rest of its backlog to a consumer.

uvicorn serves `asgi`. gunicorn serves `wsgi`, and also uses this module as its configuration.
"""

import contextlib
import signal
import time
from collections.abc import AsyncIterator, Callable, Iterable
from functools import partial
from typing import Any

from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

import journal
from journal import Committed, Intent

from .payments import JOURNAL, call_provider, record_event, record_recovery

CURSOR = "payouts"
ACTIONS = ("transfer", "mail")
EFFECT_SECONDS = 0.05
STARTUP_SECONDS = 0.5

# Settings of gunicorn. Tests block workers on purpose.
timeout = 0
control_socket_disable = True

_resources = contextlib.ExitStack()


def intents(event: Committed) -> list[Intent]:
    """Return effects without a lookup, which become uncertain if they are interrupted."""
    names = [f"{action}-{event.op_id}" for action in ACTIONS]
    return [Intent(name, run=partial(_send, name), idempotent=False) for name in names]


def _send(name: str) -> None:
    call_provider(f"/deliveries/{name}", {})
    time.sleep(EFFECT_SECONDS)


def _record_start_and_sigterm() -> None:
    server_handler = signal.getsignal(signal.SIGTERM)
    assert callable(server_handler)

    def handler(number: int, frame: Any) -> None:
        server_handler(number, frame)
        record_event("signalled")

    signal.signal(signal.SIGTERM, handler)
    record_event("starting")


def post_worker_init(worker: Any) -> None:
    j = _resources.enter_context(journal.open(JOURNAL, create=True))
    _record_start_and_sigterm()
    record_recovery(j.recover(CURSOR, intents=intents, start="beginning", timeout=STARTUP_SECONDS))
    _resources.enter_context(j.consumer(CURSOR, intents=intents))


def worker_exit(server: Any, worker: Any) -> None:
    _resources.close()
    record_event("closed")


def wsgi(environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
    start_response("200 OK", [])
    return []


@contextlib.asynccontextmanager
async def lifespan(app: Starlette) -> AsyncIterator[None]:
    async with journal.open_async(JOURNAL, create=True) as j:
        _record_start_and_sigterm()
        record_recovery(await j.recover(CURSOR, intents=intents, start="beginning", timeout=STARTUP_SECONDS))
        async with j.consumer(CURSOR, intents=intents):
            yield
    record_event("closed")


asgi = Starlette(routes=[Route("/health", lambda _: Response())], lifespan=lifespan)
