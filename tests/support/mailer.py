"""A small service whose mails can be made to fail, for the tests of `Admin` and its commands."""

import contextlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Settled
from journal.admin import Admin
from journal.testing import ManualClock

BY: dict[str, Any] = {"actor": "ann", "reason": "ticket 7"}


class Mailer:
    """Consumer `fulfil` runs each order's actions, such as "mail:bob". The effect keys are like `("mail", "bob")`.

    Each order is an event in a stream of its own, and both are named after the order. The consumer continues past an
    uncertain "mail" and stops at an uncertain "letter". A "quote" is a step.

    Attributes:
        failure: Raised by each attempt. `TimeoutError` is ambiguous, `ConnectionRefusedError` means that nothing was
            sent, and `PermissionError` is a permanent failure.
        text: Added to each event, request, result and error.
        result: If set, returned by each attempt in place of the text.
    """

    def __init__(self, location: Any, **options: Any) -> None:
        self.location = location
        self.clock = ManualClock()
        self.attempts: list[str] = []
        self.failure: type[BaseException] | None = None
        self.text = "hello"
        self.result: Any = None
        self._options = options
        self._journal: Journal | None = None

    @property
    def j(self) -> Journal:
        """The journal, which is opened again after `close`."""
        if self._journal is None:
            self._journal = journal.open(self.location, clock=self.clock, **self._options)
        return self._journal

    @property
    def admin(self) -> Admin:
        return Admin(self.j)

    def close(self) -> None:
        """Close the journal, so that a command can open it."""
        if self._journal is not None:
            self._journal.close()
            self._journal = None

    def order(self, name: str, *actions: str) -> Committed:
        return self.j.append(name, {"actions": list(actions), "text": self.text}, op_id=name)

    def run(self, name: str, *actions: str, failure: type[BaseException] | None = None) -> Committed:
        event = self.order(name, *actions)
        self.recover(failure=failure)
        return event

    def recover(self, after: float = 0, failure: type[BaseException] | None = None) -> Settled:
        """Let some seconds pass, and run the consumer once. An attempt that times out is uncertain in the next run."""
        self.clock.advance(after)
        self.failure = failure
        return self.j.recover("fulfil", intents=self.intents, start="beginning")

    def intents(self, event: Committed) -> Iterator[Intent]:
        text = event.data["text"]
        for each in event.data["actions"]:
            action, to = each.split(":")
            if action == "quote":
                self.j.step((action, to), lambda: text)
                continue
            yield Intent(
                (action, to),
                run=partial(self.send, to, text),
                request={"to": to, "text": text},
                idempotent=False,
                not_performed=ConnectionRefusedError,
                permanent=PermissionError,
                on_uncertain="stop" if action == "letter" else "continue",
            )

    def send(self, to: str, text: str) -> Any:
        self.attempts.append(to)
        if self.failure:
            raise self.failure(text)
        return self.result or text

    def content(self) -> str:
        return repr(list(self.j.log()))


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def mailer(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Mailer]:
    """Provide the service on each store, and verify the journal afterwards."""
    location = tmp_path / "mailer" if request.param == "lmdb" else request.getfixturevalue("postgres_url")
    with contextlib.closing(Mailer(location)) as service:
        yield service
    with journal.open(location) as j:
        assert list(j.verify()) == []
