"""A program whose `recover` sleeps through a grace period of an hour. It records how that call ends."""

import asyncio
import signal
import sys
import threading
from pathlib import Path
from typing import Any

import journal
from journal import Committed, Intent, NotPerformed
from tests.support.stubs import LogLine, RecordingLogger, Stub

GRACE_SECONDS = 3_600


def charges(_event: Committed) -> list[Intent]:
    return [Intent("charge", run=Stub(TimeoutError()), reconcile=Stub(NotPerformed("no such charge")))]


def sleep(location: str, handler: str, options: dict[str, Any]) -> None:
    with journal.open(location, create=True, **options) as j:
        handlers: dict[str, Any] = {
            "default": signal.SIG_DFL,
            "exit": lambda *_: sys.exit(),
            "close": lambda *_: j.close(),
            "close in a thread": lambda *_: threading.Thread(target=j.close).start(),
        }
        signal.signal(signal.SIGTERM, handlers[handler])
        j.recover("payments", intents=charges, max_sleep=2 * GRACE_SECONDS)


async def sleep_async(location: str, handler: str, options: dict[str, Any]) -> None:
    async with journal.open_async(location, create=True, **options) as j:
        call = asyncio.create_task(j.recover("payments", intents=charges, max_sleep=2 * GRACE_SECONDS))
        handlers: dict[str, Any] = {
            "exit": sys.exit,
            "cancel": call.cancel,
            "close": lambda: asyncio.create_task(j.close()),
        }
        if handler != "default":
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, handlers[handler])
        await call


def main(directory: str, location: str, api: str, handler: str) -> None:
    def note_stop(line: LogLine) -> None:
        if line.event == "recovery_stopped":
            Path(directory, "stopped").touch()

    signal.signal(signal.SIGINT, signal.default_int_handler)  # The fork server ignores it.
    options = {"grace": GRACE_SECONDS, "logger": RecordingLogger(note_stop)}
    try:
        if api == "async":
            asyncio.run(sleep_async(location, handler, options))
        else:
            sleep(location, handler, options)
    except BaseException as error:
        Path(directory, "raised").write_text(type(error).__name__)
