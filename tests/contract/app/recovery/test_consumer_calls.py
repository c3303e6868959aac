"""An app's hooks apply to its consumers."""

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from journal import App, Committed, Intent, Retry
from tests.support.stubs import RecordingLogger
from tests.support.threads import BackgroundCall

FAST = Retry(initial=0.01)


@pytest.mark.parametrize("api", ["sync", "async"])
def test_hooks_of_an_app_apply_to_its_read_model(path: Path, api: str) -> None:
    app, local, positions = App(path), threading.local(), [0]
    reported: list[tuple[type, object]] = []
    app.on_error(lambda error, job: reported.append((type(error.__cause__), job)))

    @app.around_lookup
    @contextlib.contextmanager
    def connect() -> Iterator[None]:
        local.database = positions
        yield
        del local.database

    def apply(events: list[Committed]) -> None:
        if not reported:
            raise asyncio.CancelledError
        local.database.append(events[-1].position)

    def project() -> None:
        if api == "sync":
            app.journal.project("view", apply=apply, checkpoint=lambda: local.database[-1], retry=FAST)
        else:
            asyncio.run(
                app.journal_async.project("view", apply=apply, checkpoint=lambda: local.database[-1], retry=FAST)
            )

    with contextlib.closing(app):
        event = app.journal.append("s", 1, op_id="1")
        consumer = BackgroundCall(project)
        app.journal.wait_for_cursor("view", event.position)
    consumer.result()
    assert reported == [(asyncio.CancelledError, None)]


def test_closing_under_a_busy_consumer_is_not_a_failure(path: Path) -> None:
    logger, reported = RecordingLogger(), []
    app = App(path, logger=logger)
    app.on_error(lambda error, _: reported.append(error))

    def intents(_: Committed) -> list[Intent]:
        BackgroundCall(app.close).result()
        return [Intent("mail", run=list, reconcile=lambda: None)]

    app.journal.append("s", 1, op_id="1")
    app.journal.consume("mail", intents=intents, start="beginning")
    assert reported == []
    assert "consumer_failed" not in repr(logger.lines)
