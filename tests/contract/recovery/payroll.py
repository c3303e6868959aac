"""The service in the tests of a consumer whose streams fail separately."""

import contextlib
import itertools
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from journal import Committed, Intent, Journal, NotPerformed, Retry, Settled
from tests.support.stubs import RecordingLogger, raising
from tests.support.threads import BlockingStub, wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}
HOUR = 3600
QUICK = Retry(initial=0.001, maximum=0.001)


class Declined(Exception):
    pass


class Payroll:
    """Pays the wage of each event, such as "ann 1". The first word is the employer, whose stream has the event.

    Attributes:
        bank: What the bank does before it pays, by wage or by employer.
        asked: The wages for which `intents` was called.
        calls: The wages that have reached the bank, with or without success.
        options: Replaces the default options of each `Intent`.
    """

    def __init__(self, j: Journal, log: RecordingLogger) -> None:
        self.j = j
        self.log = log
        self.admin = j.admin
        self.bank: dict[str, Callable[[], object]] = {}
        self.asked: list[str] = []
        self.calls: list[str] = []
        self.paid: list[str] = []
        self.positions: dict[str, int] = {}
        self.options: dict[str, Any] = {}
        self.slow_calls: list[BlockingStub] = []
        self._markers = itertools.count()

    def add(self, *wages: str) -> None:
        for wage in wages:
            self.positions[wage] = self.j.append(wage.split()[0], {"cents": 1}, op_id=wage).position

    def freeze(self, *names: str, error: Exception | None = None) -> None:
        self.bank |= dict.fromkeys(names, raising(error or NotPerformed("the account is frozen")))

    def slow_down(self, name: str, answer: object = None) -> BlockingStub:
        self.bank[name] = slow = BlockingStub(answer)
        self.slow_calls.append(slow)
        return slow

    def intents(self, event: Committed) -> Iterable[Intent]:
        if event.stream == "markers":
            return []
        self.asked.append(event.op_id)
        return [self.intent(event.op_id)]

    def intent(self, wage: str) -> Intent:
        options = {"idempotent": False, "permanent": Declined, **self.options}
        return Intent(wage, partial(self._pay, wage), **options)

    def _pay(self, wage: str) -> None:
        self.calls.append(wage)
        self.bank.get(wage, self.bank.get(wage.split(maxsplit=1)[0], str))()
        self.paid.append(wage)

    def consumer(self, **options: Any) -> contextlib.AbstractContextManager[Any]:
        defaults: dict[str, Any] = {"intents": self.intents, "concurrency": 4, "retry": Retry(initial=HOUR)}
        return self.j.consumer("wages", start="beginning", **defaults | options)

    def recover(self, **options: Any) -> Settled:
        defaults: dict[str, Any] = {"intents": self.intents, "start": "beginning"}
        return self.j.recover("wages", **defaults | options)

    def wait_for(self, *wages: str) -> None:
        for wage in wages:
            self.j.wait_for_cursor("wages", self.positions[wage], only=True)

    def catch_up(self) -> None:
        """Wait until the consumer has seen all events and actions so far, and has saved that."""
        marker = self.j.append("markers", {"cents": 0}, op_id=str(next(self._markers)))
        self.j.wait_for_cursor("wages", marker.position, only=True)

    def failures(self, wage: str | None = None) -> list[dict[str, Any]]:
        """Return the fields of the logged failures, of one wage or of all."""
        lines = [line.values for line in self.log.lines if line.event in ("consumer_failed", "consumer_stuck")]
        return [fields for fields in lines if wage in (None, fields.get("op_id"))]

    def wait_for_failure(self, wage: str, count: int = 1) -> dict[str, Any]:
        wait_until(lambda: len(self.failures(wage)) >= count)
        return self.failures(wage)[count - 1]

    def block_ann(self, error: Exception | None = None) -> None:
        """Leave "ann 1" failed and "ann 2" waiting, each before a wage of bob's that is paid, without a consumer."""
        self.freeze("ann 1", error=error)
        self.add("ann 1", "bob 1", "ann 2", "bob 2")
        with self.consumer():
            self.wait_for_failure("ann 1")
            self.wait_for("bob 2")
        self.start_counting()

    def decline(self, wage: str) -> None:
        """Let the running consumer pass a wage that the bank has declined."""
        self.freeze(wage, error=Declined())
        self.add(wage)
        self.wait_for(wage)
        del self.bank[wage]

    def resend(self, wage: str) -> None:
        self.admin.resolve(wage, NotPerformed("it was not paid"), resend=True, **BY)

    def start_counting(self) -> None:
        for seen in (self.asked, self.calls, self.paid, self.log.lines):
            seen.clear()
