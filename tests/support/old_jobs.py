"""An app, and the script that wrote its journals to `data/format-4-finished` and `data/format-4-unfinished`.

The script must run with version 0.3, so this module imports only the public API:

    PYTHONPATH=CHECKOUT_OF_0.3 python -P tests/support/old_jobs.py postgresql://postgres@localhost/postgres
"""

import contextlib
import json
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import journal
from journal import App, Retry
from journal.admin import Admin
from journal.testing import ManualClock

DATA = Path(__file__).parent / "data"
FINISHED = DATA / "format-4-finished"
UNFINISHED = DATA / "format-4-unfinished"
SCHEMA = "old_jobs"
DAY = 86_400
ORDERS = ("expired", "completed", "erased", "approved", "parent", "cancelled", "uncertain")
_ONCE_PER = "key" if __name__ == "__main__" else "once_per"
"""The option had another name in version 0.3, which runs the script."""


class Shop:
    """`calls` lists each run of the handler, the step and the effect. The operation of a job is its ID."""

    def __init__(self, location: Any, clock: ManualClock) -> None:
        self.app = app = App(location, clock=clock, grace=60, concurrency=1, retention=30 * DAY)
        self.calls: list[str] = []

        options: dict[str, Any] = {_ONCE_PER: lambda message: message}

        @app.effect(retry=Retry(attempts=1), **options)
        def send(message: str) -> str:
            self.calls.append(message)
            if message == "uncertain":
                raise TimeoutError("no answer")
            return f"sent {message}"

        @app.step
        def quote(name: str) -> int:
            self.calls.append(f"quote {name}")
            return len(name)

        @app.handler("purchases", labels=lambda name: {"customer": name}, ordered_by=lambda name: name)
        def order(name: str) -> Any:
            self.calls.append(f"order {name}")
            result = [quote(name), send(name)]
            if name in ("approved", "cancelled", "waiting"):
                result.append(app.wait_for("approval"))
            if name == "parent":
                result.append(order.submit("child", id="child").result())
            return result

        self.send = send
        self.order = order

    def submit(self, *names: str) -> None:
        for name in names:
            self.order.submit(name, id=name)


def summary(location: Any) -> list[str]:
    """Describe the records, effects and cursors of a journal in the same way in every version."""
    with journal.open(location, readonly=True) as j:
        lines = [f"{entry.position} {entry.kind}" for entry in j.log()]
        lines += [f"{effect.key!r} {effect.phase} {effect.proof!r}" for effect in j.effects()]
        return [*lines, repr(j.cursors())]


def _write_finished(location: Path, clock: ManualClock) -> None:
    location.mkdir()
    shutil.copy(DATA / "format-4" / "data.mdb", location)
    shop = Shop(location, clock)
    with contextlib.closing(shop.app) as app:
        shop.submit(ORDERS[0])
        app.recover()
        clock.advance(31 * DAY)
        app.recover()
        shop.submit(*ORDERS[1:])
        app.recover()
        shop.send("direct")
        shop.order.job("approved").deliver("approval", "yes")
        shop.order.job("cancelled").cancel("fraud")
        shop.order.job("uncertain").cancel("unclear")
        app.recover()
        Admin(app.journal).erase("order", "erased", actor="ann", reason="request")
        assert "tombstones" in {entry.kind for entry in app.journal.log()}


def _save(location: Path, server: str, directory: Path, clock: ManualClock) -> None:
    """Save a journal as a dump and as a data file. The unfinished one also gets an entry in its outbox."""
    import psycopg

    url = f"{server}?schema={SCHEMA}"
    directory.mkdir(exist_ok=True)
    subprocess.run([sys.executable, "-Pm", "journal", "move", location, url], check=True)
    if directory == UNFINISHED:
        shop = Shop(url, clock)
        with contextlib.closing(shop.app), psycopg.connect(server) as connection:
            shop.order.submit("enqueued", id="enqueued", connection=connection)
    command = ["pg_dump", "--inserts", "--no-owner", "--schema", SCHEMA, server]
    dump = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    # Comments and the commands of psql are not needed.
    (directory / "dump.sql").write_text(re.sub(r"(?m)^(--.*|\\.*|)\n", "", dump))
    shutil.rmtree(location)
    subprocess.run([sys.executable, "-Pm", "journal", "move", url, location], check=True)
    with journal.open(location) as j:
        j.vacuum()
    shutil.copyfile(location / "data.mdb", directory / "data.mdb")
    with psycopg.connect(server) as connection:
        connection.execute(f"DROP SCHEMA {SCHEMA} CASCADE")


def _main(server: str) -> None:
    assert journal.open(":memory:").stats().format_version == 4
    socket.gethostname = lambda: "old-host"
    clock = ManualClock()
    with tempfile.TemporaryDirectory() as directory:
        location = Path(directory, "finished")
        _write_finished(location, clock)
        _save(location, server, FINISHED, clock)
        (FINISHED / "summary.json").write_text(json.dumps(summary(location), indent=1) + "\n")

        location = Path(directory, "unfinished")
        shop = Shop(location, clock)
        with contextlib.closing(shop.app):
            shop.submit("completed", "waiting", "uncertain")
            shop.app.recover()
            shop.submit("unrecorded")
        _save(location, server, UNFINISHED, clock)


if __name__ == "__main__":
    _main(sys.argv[1])
