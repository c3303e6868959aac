"""The part of the workload in which jobs expire, and its check."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any, Final

from journal import App
from journal.testing import ManualClock

DAY: Final = 86_400


def _declare(app: App, on_run: Callable[[str], None]) -> Any:
    """Return a handler whose jobs call an effect of their own, and one with `once_per`."""
    charge = app.effect(name="charge")(lambda name: on_run(name))  # noqa: PLW0108 - the parameter needs a name
    mail = app.effect(name="mail", once_per=lambda name: name)(lambda name: on_run(name))  # noqa: PLW0108 - as above
    return app.handler(name="job")(lambda name: [charge(name), mail(name)])


def expire_jobs(directory: Path, emit: Callable[..., None]) -> None:
    """Run jobs on two days, delete them, and forget those of the first day."""
    clock = ManualClock()
    with contextlib.closing(App(directory, clock=clock, concurrency=1, retention=DAY, forget_after=3 * DAY)) as app:
        handler = _declare(app, lambda _: None)
        for names in ("a", "bc"):
            handler.submit_all((name, name) for name in names)
            app.recover()
            for name in names:
                emit("finished", name)
            clock.advance(DAY)
        app.recover()
        emit("may forget", "a")
        clock.advance(DAY)
        app.recover()
        assert app.journal.stats().pruned == 2, "the jobs have not expired"


def repeated_jobs(directory: Path, finished: Collection[str]) -> Iterator[str]:
    """Use the IDs and the keys of finished jobs again, and yield a violation for each that runs."""
    if not finished:
        return
    runs: list[str] = []
    with contextlib.closing(App(directory, concurrency=1)) as app:
        handler = _declare(app, runs.append)
        handler.submit_all((prefix + name, name) for name in finished for prefix in ("", "again "))
        app.recover()
    for name in finished:
        if runs.count(name) != 1:  # Only the new job's own effect runs.
            yield f"the ID or the key of finished job {name!r} ran again"
