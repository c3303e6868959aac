"""A service that tests deploy again and again on one journal."""

from collections.abc import Callable
from typing import Any

from journal import App, Handler
from journal.admin import Admin
from journal.testing import ManualClock, fast_forward
from journal.values import EffectRecord
from tests.support.stubs import RecordingLogger

BY: Any = {"actor": "ann", "reason": "ticket 7"}
"""The arguments that every action of `Admin` requires."""


class Site:
    """One journal with its clock and log, and the releases of an app that use it.

    Attributes:
        app: The latest release.
        done: The name of each effect from `effect` that has happened, in order.
    """

    def __init__(self, location: Any) -> None:
        self.location = location
        self.clock = ManualClock()
        self.logger = RecordingLogger()
        self.done: list[Any] = []
        self.apps: list[App] = []
        self.app = self.start()

    def start(self, **options: Any) -> App:
        """Create a release beside the others, as in a rolling deployment."""
        self.app = App(self.location, **{"clock": self.clock, "logger": self.logger, "concurrency": 1, **options})
        self.apps.append(self.app)
        return self.app

    def deploy(self, **options: Any) -> App:
        """Stop all releases and create a new one."""
        self.close()
        return self.start(**options)

    def close(self) -> None:
        """Stop all releases."""
        while self.apps:
            self.apps.pop().close()

    def effect(self, name: str, **options: Any) -> Any:
        """Declare an effect that adds its name to `done`. Its one argument is optional."""

        def act(order: Any = None) -> None:
            self.done.append(name)

        return self.app.effect(name=name, **options)(act)

    def async_effect(self, name: str, **options: Any) -> Any:
        """Act like `effect` with an `async def`."""

        async def act(order: Any = None) -> None:
            self.done.append(name)

        return self.app.effect(name=name, **options)(act)

    def run(self, **options: Any) -> None:
        """Run jobs and move the clock until none is waiting for a time."""
        fast_forward(self.app, self.clock, **options)

    def recover(self, after: float = 0) -> Any:
        """Move the clock by some seconds, and run the jobs that are due."""
        self.clock.advance(after)
        return self.app.recover()

    @property
    def admin(self) -> Admin:
        """An `Admin` for the latest release."""
        return Admin(self.app.journal)


def add_handler(app: App, name: str, function: Callable[[Any], Any], **options: Any) -> Handler[Any, Any, Any]:
    """Declare a lambda as a handler. With `app.handler`, mypy could not infer the type of its input."""
    handler: Handler[Any, Any, Any] = app.handler(name=name, **options)(function)
    return handler


def status(job: Any) -> tuple[str, str | None]:
    """Return a job's status and its reason."""
    info = job.info()
    return info.status, info.reason


def error_of(job: Any) -> str:
    """Return the error of a job that must have one."""
    error: str | None = job.info().error
    assert error is not None
    return error


def record_of(app: App, key: Any) -> EffectRecord:
    """Return the latest record of an effect that must have one."""
    record = app.journal.record(key)
    assert record is not None
    return record


def retire_owner(app: App, *, by: App) -> None:
    """Retire the owner of a release on PostgreSQL, as `journal store owners retire` does."""
    store: Any = by.journal._store
    store.retire_owner(app.journal._store.owner)


COMPLETED = ("completed", None)
DIVERGED = ("parked", "diverged")
