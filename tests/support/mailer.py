"""A small app whose mails can be made to fail, for the tests of `Admin` and its commands."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import App, Retry
from journal.admin import Admin
from journal.testing import ManualClock

BY: dict[str, Any] = {"actor": "ann", "reason": "ticket 7"}


class Mailer:
    """Handler `fulfil` takes a list of actions such as "mail:bob". The effect keys are like `("mail", "bob")`.

    Attributes:
        failure: Raised by each attempt. `TimeoutError` is ambiguous, and `ConnectionRefusedError` is definite.
        text: Added to each operation, argument, result and error.
        result: If set, returned by each attempt in place of the text.
    """

    def __init__(self, location: Any, **options: Any) -> None:
        self.location = location
        self.clock = ManualClock()
        self.attempts: list[str] = []
        self.failure: type[BaseException] | None = None
        self.text = "hello"
        self.result: Any = None
        self.app = app = App(location, clock=self.clock, concurrency=1, **options)

        def send(to: str, text: str) -> str:
            self.attempts.append(to)
            if self.failure:
                raise self.failure(text)
            return self.result or text

        @app.step(once_per=lambda to: to)
        def quote(to: str, text: str) -> str:
            return text

        common: Any = {
            "once_per": lambda to: to,
            "not_performed": ConnectionRefusedError,
            "retry": Retry(2, jitter=False),
        }
        self.mail = app.effect(name="mail", on_uncertain="continue", **common)(send)
        self.actions: dict[str, Any] = {
            "mail": self.mail,
            "letter": app.effect(name="letter", **common)(send),
            "secret": app.effect(name="secret", exclude=["text"], on_uncertain="continue", **common)(send),
            "quote": quote,
            "wait": lambda name, _: app.wait_for(name, timeout=60, default=None),
        }

        @app.handler
        def fulfil(order: dict[str, Any]) -> str:
            for action, subject in (each.split(":") for each in order["actions"]):
                self.actions[action](subject, order["text"])
            return str(order["text"])

        self.fulfil = fulfil

    @property
    def admin(self) -> Admin:
        return Admin(self.app.journal)

    def submit(self, job_id: str, *actions: str) -> Any:
        return self.fulfil.submit({"actions": list(actions), "text": self.text}, id=job_id)

    def run(self, job_id: str, *actions: str, failure: type[BaseException] | None = None) -> Any:
        job = self.submit(job_id, *actions)
        self.recover(failure=failure)
        return job

    def recover(self, after: float = 0, failure: type[BaseException] | None = None) -> None:
        self.clock.advance(after)
        self.failure = failure
        self.app.recover()

    def content(self) -> str:
        return repr(list(self.app.journal.log()))


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def mailer(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Mailer]:
    """Provide the app on each store, with a retention of one day, and verify the journal afterwards."""
    location = tmp_path / "mailer" if request.param == "lmdb" else request.getfixturevalue("postgres_url")
    service = Mailer(location, retention=86_400)
    with contextlib.closing(service.app):
        yield service
    with journal.open(location) as j:
        assert list(j.verify()) == []
