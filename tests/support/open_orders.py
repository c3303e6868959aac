"""A shop whose orders wait for a review, and an operator's commands and pages, which lack its code."""

import contextlib
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

from typer.testing import Result

import journal
from journal import Journal, Saga, Step, Undo, Wait
from tests.support.cli import json_logger, run

BASKET = {"address": "12 Secret Lane"}
SIGNED = ("--actor", "ana", "--reason", "ticket 47")


class OpenOrders:
    """Each method opens the journal anew, because a process can have a journal on LMDB open only once.

    Attributes:
        calls: What the providers have been asked to do.
        statuses: The last status of each order that `on_change` has seen.
        failures: The exception that a call raises instead, by that call.
    """

    def __init__(self, location: str, log: Path, **options: Any) -> None:
        self.location = location
        self.log = log
        self.calls: list[str] = []
        self.statuses: dict[str, str] = {}
        self.failures: dict[str, Exception] = {}
        steps = [
            Step("charge", lambda order: self._call(f"charge {order.id}"), undo=Undo(self._refund)),
            Wait("review", timeout=timedelta(days=1)),
            Step("ship", lambda order: self._call(f"ship {order.id} {order.results['review']}"), undo="impossible"),
        ]
        self.saga = Saga("order", dict, steps, on_change=lambda order: self.statuses.update({order.id: order.status}))
        self._options = {"state": self.saga.reducer, "grace": 0, "logger": json_logger(log), **options}

    def _refund(self, order: Any, _charge: object) -> str:
        return self._call(f"refund {order.id}")

    def _call(self, call: str) -> str:
        if call in self.failures:
            raise self.failures[call]
        self.calls.append(call)
        return call

    def open(self) -> Journal:
        return journal.open(self.location, create=True, **self._options)

    def work(self, *new_ids: str) -> None:
        """Start some orders, and run all that is due."""
        with self.open() as j:
            for each in new_ids:
                self.saga.start(j, each, BASKET)
            self.saga.recover(j, max_sleep=0)

    def decide(self, action: str, *arguments: str) -> Result:
        return run("sagas", action, self.location, *arguments, *SIGNED, "--log", self.log)

    @contextlib.contextmanager
    def site(self, *, allow_writes: bool = True) -> Iterator[Any]:
        # The quick tests of the commands run without the extra that the pages need.
        from starlette.testclient import TestClient

        from journal.ui import create_app

        with journal.open(self.location, logger=json_logger(self.log)) as j:
            app = create_app(j, authorize=lambda _: "ana", allow_writes=allow_writes)
            with TestClient(app, base_url="http://localhost", headers={"Origin": "http://localhost"}) as client:
                yield client
