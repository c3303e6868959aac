"""An app with jobs in every status, and the script that wrote them to `data/format-3-jobs` with version 0.2.

The script must run with that version, so this module imports only the public API:

    mkdir /tmp/old && git archive 667d597 | tar -x -C /tmp/old
    PYTHONPATH=/tmp/old python -P tests/support/old_jobs.py postgresql://postgres@localhost/postgres
"""

import asyncio
import contextlib
import multiprocessing
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import Any

import journal
from journal import App, NotPerformed, Retry
from journal.admin import Admin
from journal.testing import ManualClock

DIRECTORY = Path(__file__).parent / "data" / "format-3-jobs"
SCHEMA = "old_jobs"
HOUR = 3_600

STATUSES = {
    "completed": ("completed", None),
    "erased": ("completed", "erased"),
    "cancelled": ("cancelled", "fraud"),
    "sleeping": ("waiting", "sleep"),
    "expecting": ("waiting", "event"),
    "approved": ("waiting", "sleep"),
    "expired": ("waiting", "sleep"),
    "refused": ("waiting", "retry"),
    "raising": ("waiting", "retry"),
    "gathering": ("waiting", "sleep"),
    "first-in-line": ("waiting", "sleep"),
    "second-in-line": ("pending", None),
    "uncertain": ("parked", "uncertain"),
    "exhausted": ("parked", "retries-exhausted"),
    "declined": ("parked", "failed"),
    "conflicting": ("parked", "conflict"),
    "invalid": ("parked", "invalid-operation"),
    "changed": ("parked", "code-changed"),
    "died-after-sending": ("running", None),
    "died-before-sending": ("running", None),
    "new": ("pending", None),
}
"""The status and reason of each job, by ID. The operation of a job is its ID."""


class Shop:
    """Each effect appends its message to the file `deliveries`.

    Attributes:
        is_faulty: Whether the faults occur that leave the jobs unfinished.
        quotes: The arguments of each run of the step.
    """

    def __init__(self, location: Any, deliveries: Path, clock: ManualClock, *, has_label: bool = True) -> None:
        self.app = app = App(location, clock=clock, grace=60, run_timeout=60, concurrency=1)
        self.deliveries = deliveries
        self.is_faulty = False
        self.quotes: list[str] = []
        self._dying = threading.Barrier(2, action=lambda: os._exit(0))
        options: dict[str, Any] = {
            "key": lambda message: message,
            "retry": Retry(attempts=2, initial=HOUR, jitter=False),
            "not_performed": ConnectionRefusedError,
            "permanent": PermissionError,
        }

        @app.effect(**options)
        def mail(message: str, text: str = "hello") -> str:
            return self._deliver(message)

        @mail.reconcile
        def find_mail(message: str) -> str:
            if message not in self.received():
                raise NotPerformed("not found")
            return message

        @app.effect(**options)
        def call(message: str) -> str:
            return self._deliver(message)

        @app.effect(**options)
        async def push(message: str) -> str:
            return self._deliver(message)

        @app.step
        def quote(name: str) -> int:
            self.quotes.append(name)
            return len(name)

        def label(name: str) -> str:
            return self._deliver(f"{name}/label")

        print_label = app.effect(label) if has_label else label

        @app.handler("orders")
        def order(name: str) -> Any:
            result: Any = quote(name)
            mail(f"{name}/first")
            if name == "changed":
                print_label(name)
                app.sleep("printing", 10)
            elif name in ("sleeping", "cancelled"):
                app.sleep("nap", HOUR)
            elif name in ("expecting", "approved", "expired"):
                timeout = 10 if name == "expired" else None
                result = app.wait_for("approval", timeout=timeout, default="no answer")
                app.sleep("nap", HOUR)
            elif name == "raising" and self.is_faulty:
                raise RuntimeError("a bug")
            elif name == "conflicting":
                mail("completed/first", "another text")
            elif name == "uncertain":
                call(f"{name}/call")
            mail(f"{name}/second")
            return result

        @app.handler("notifications")
        async def notify(name: str) -> list[str]:
            sent = await asyncio.gather(*[push(f"{name}/{number}") for number in range(3)])
            await app.sleep_async("nap", HOUR)
            return [*sent, await push(f"{name}/last")]

        @app.handler("shipments", ordered_by=lambda _: "one line")
        def ship(name: str) -> None:
            mail(f"{name}/first")
            app.sleep("nap", HOUR)
            mail(f"{name}/second")

        self._handlers: dict[str, Any] = {"gathering": notify, "first-in-line": ship, "second-in-line": ship}
        self._order = order

    def job(self, name: str) -> Any:
        return self._handlers.get(name, self._order).job(name)

    def submit(self, *names: str) -> None:
        for name in names:
            self._handlers.get(name, self._order).submit(name, id=name)

    def received(self) -> list[str]:
        return self.deliveries.read_text().split()

    def statuses(self) -> dict[str, tuple[str, str | None]]:
        return {job.id: (job.status, job.reason) for job in self.app.jobs()}

    def _deliver(self, message: str) -> str:
        fault = message if self.is_faulty else None
        if fault in ("refused/second", "exhausted/second"):
            raise ConnectionRefusedError("refused")
        if fault == "declined/second":
            raise PermissionError("declined")
        if fault == "died-before-sending/second":
            self._dying.wait()
        with self.deliveries.open("a") as file:
            file.write(f"{message}\n")
        if fault == "died-after-sending/second":
            self._dying.wait()
        if fault == "uncertain/call":
            raise TimeoutError("no answer")
        return message


def _die(location: str, deliveries: Path, clock: ManualClock) -> None:
    shop = Shop(location, deliveries, clock, has_label=False)
    shop.is_faulty = True
    threading.Thread(target=shop.app.recover).start()
    threading.Thread(target=shop.app.recover).start()


def _write_jobs(location: str, deliveries: Path) -> None:
    clock = ManualClock()
    deliveries.write_text("")

    def deploy(*, has_label: bool) -> Any:
        shop = Shop(location, deliveries, clock, has_label=has_label)
        shop.is_faulty = True
        return shop, contextlib.closing(shop.app)

    shop, closing = deploy(has_label=True)
    with closing:
        shop.submit("completed", "erased", "exhausted")
        shop.app.recover()
        clock.advance(HOUR)
        shop.submit("cancelled", "sleeping", "expecting", "approved", "expired", "refused", "gathering")
        shop.submit("first-in-line", "second-in-line", "uncertain", "declined", "conflicting", "changed")
        shop.app.journal.append("orders", {"not": "a string"}, op_id="invalid")
        shop.app.recover()
        shop.job("approved").deliver("approval", "yes")
        shop.job("cancelled").cancel("fraud")
        Admin(shop.app.journal).erase("order", "erased", actor="ann", reason="request")
        shop.app.journal.save_cursor("report", 1)
    clock.advance(10)
    shop, closing = deploy(has_label=False)
    with closing:
        shop.submit("raising")
        shop.app.recover()
        shop.submit("died-after-sending", "died-before-sending")
    process = multiprocessing.get_context("fork").Process(target=_die, args=(location, deliveries, clock))
    process.start()
    process.join()
    shop, closing = deploy(has_label=False)
    with closing:
        shop.submit("new")
        assert shop.statuses() == STATUSES, shop.statuses()


def _main(server: str) -> None:
    assert journal.open(":memory:").stats().format_version == 3
    socket.gethostname = lambda: "old-host"
    DIRECTORY.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        _write_jobs(f"{directory}/journal", DIRECTORY / "deliveries.txt")
        with journal.open(f"{directory}/journal") as j:
            j.vacuum()
        shutil.copyfile(f"{directory}/journal/data.mdb", DIRECTORY / "data.mdb")
        _write_jobs(f"{server}?schema={SCHEMA}", deliveries := Path(directory, "deliveries"))
        assert sorted(deliveries.read_text().split()) == sorted((DIRECTORY / "deliveries.txt").read_text().split())
    command = ["pg_dump", "--inserts", "--no-owner", "--schema", SCHEMA, server]
    dump = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    # Comments and the commands of psql are not needed.
    (DIRECTORY / "dump.sql").write_text(re.sub(r"(?m)^(--.*|\\.*|)\n", "", dump))


if __name__ == "__main__":
    _main(sys.argv[1])
