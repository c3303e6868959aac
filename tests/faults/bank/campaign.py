"""Runs the bank in two processes, with clients that repeat each request until it is answered."""

import contextlib
import itertools
import random
import threading
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any, Self

import httpx
import psutil
import pydantic.v1  # noqa: F401 - preloaded for the workers, in which FastAPI imports it

from docs.examples.shop.providers import Providers
from tests.faults.bank import checks
from tests.faults.chaos.faults import Faults, Server
from tests.faults.chaos.service import SILENCE
from tests.faults.postgres.audit import eventually
from tests.support.examples import TIMEOUT_SECONDS, Example, SharedClock
from tests.support.threads import BackgroundCall

KILL_POINTS = ("after-receipt", "after-commit", "after-apply", "before-receipt", None, "before-welcome", None, None)
"""The breakpoints of `service.py` at which workers are killed in turn. `None` is a random worker at a random time."""
KILLS_PER_ROUND = 25
CUSTOMERS = ("ann", "bob", "cat")
DEPOSIT_CENTS = 100
"""With few customers and little money, transfers often conflict or are refused."""
CLIENTS = 3
BACKLOG_MAX = 20
"""The clients pause at this many unsent receipts. On a busy machine, they would otherwise outrun the consumer."""


def run(directory: Path, store: str, *, kills: int, seed: int = 1) -> str:
    """Run a campaign and return its summary. Raise `AssertionError` if a check fails."""
    with contextlib.ExitStack() as stack:
        server = None
        location = str(directory / "journal")
        if store == "postgres":
            server = stack.enter_context(contextlib.closing(Server(Faults(), random.Random(seed), is_lossless=True)))
            server.start()
            _, location = server.connect()
        bank = stack.enter_context(Bank(directory, location, seed=seed))
        points = itertools.cycle(KILL_POINTS)
        while bank.kills < kills:
            bank.rebuild_during_apply()
            bank.freeze("before-receipt")
            if server:
                bank.fail_over(server)
            for _ in range(min(KILLS_PER_ROUND, kills - bank.kills)):
                bank.crash(next(points))
        return bank.check()


class Bank(Example):
    """The workers, the mail server and the clients. Each fault returns when it is over."""

    def __init__(self, directory: Path, location: str, *, seed: int = 1, bug: str = "") -> None:
        super().__init__("tests.faults.bank.service", location, 2, SharedClock(time.time_ns(), is_running=True))
        self.providers = Providers(self._on_event)
        self._directory = directory
        self._statements = directory / "bank.sqlite"
        self._rng = random.Random(seed)
        self._faults: Counter[str] = Counter()
        self._accounts: list[str] = []
        self._acknowledged: list[tuple[int, dict[str, Any]]] = []
        self._is_stopping = threading.Event()
        self.environment["STATEMENTS_PATH"] = str(self._statements)
        self.environment["BANK_BREAKPOINTS"] = str(directory)
        self.environment["BANK_BUG"] = bug

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            stack.push(super().__enter__())
            for name in CUSTOMERS:
                self._open_account(name)
            self._clients = [BackgroundCall(self._send_requests) for _ in range(CLIENTS)]
            self.callback(self._is_stopping.set)
            self._wait_for_transfers(5)
            self._catch_up()
            stack.pop_all()
        return self

    def crash(self, point: str | None) -> None:
        self._faults["kills"] += 1
        if point:
            self.kill(self._stop_at(point))
        else:
            time.sleep(self._rng.uniform(0, 0.3))
            self.kill(self._rng.choice(self.workers))

    def freeze(self, point: str) -> None:
        """Freeze a worker until, on PostgreSQL, it counts as silent."""
        with self._frozen(point):
            time.sleep(1.5 * SILENCE)

    def rebuild_during_apply(self) -> None:
        """Start a rebuild while a worker is frozen between reading the checkpoint and applying a page."""
        # The rebuild would hide an earlier mistake.
        checks.check_statements(self.app.journal, self._statements, is_complete=False)
        self._faults["rebuilds"] += 1
        with self._frozen("before-apply"):
            rebuild = BackgroundCall(lambda: self._request("/rebuild"))  # The frozen worker may hold the writer lock.
            time.sleep(1.5 * SILENCE)
        rebuild.result().raise_for_status()

    def fail_over(self, server: Server) -> None:
        self._faults["failovers"] += 1
        server.fail_over()
        self._wait_for_transfers(5)
        self._catch_up()  # The consumers must continue without a restart.

    def _wait_for_transfers(self, count: int) -> None:
        total = len(self._acknowledged) + count
        eventually(lambda: len(self._acknowledged) >= total)

    def check(self) -> str:
        """Stop the clients, let the bank finish its work, check the outcome, and return a summary."""
        self._is_stopping.set()
        for client in self._clients:
            client.result()
        self.finish()
        self._catch_up()
        j = self.app.journal
        checks.check_money(j, DEPOSIT_CENTS * len(self._accounts))
        checks.check_transfers(j, self._acknowledged)
        checks.check_statements(j, self._statements, is_complete=True)
        self.post("/rebuild")
        self._catch_up()
        checks.check_statements(j, self._statements, is_complete=True)
        assert {job.id: job.status for job in self.app.jobs()} == dict.fromkeys(self._accounts, "completed")
        mails = checks.check_mails(j, [subject for _, subject in self.providers.mails], self._faults.total())
        faults = ", ".join(f"{count} {kind}" for kind, count in self._faults.items())
        return f"{faults}; {len(self._acknowledged)} transfers, {len(self._accounts)} jobs; {mails}"

    def _catch_up(self) -> None:
        head = self.app.journal.head()
        for name in ("receipts", "statements"):
            self.app.journal.wait_for_cursor(name, head, TIMEOUT_SECONDS)

    @contextlib.contextmanager
    def _frozen(self, point: str) -> Iterator[None]:
        self._faults["freezes"] += 1
        worker = self._stop_at(point)
        yield
        psutil.Process(worker.pid).resume()

    def _stop_at(self, point: str) -> BaseProcess:
        """Return the first worker that reaches a breakpoint, which freezes it."""

        def stopped() -> list[BaseProcess]:
            return [worker for worker in self.workers if psutil.Process(worker.pid).status() == psutil.STATUS_STOPPED]

        (self._directory / point).touch()
        eventually(stopped)
        return stopped()[0]

    def _send_requests(self) -> None:
        while not self._is_stopping.wait(self._rng.uniform(0, 0.2)):
            sent = sum(subject.startswith("Receipt") for _, subject in self.providers.mails)
            if len(self._acknowledged) - sent > BACKLOG_MAX + self._faults.total():  # Each fault can lose one.
                continue
            if self._rng.random() < 0.1:
                self._open_account(uuid.uuid4().hex)
            else:
                self._transfer()

    def _open_account(self, name: str) -> None:
        customer = {"name": name, "email": f"{name}@example.org", "cents": DEPOSIT_CENTS}
        self._request("/accounts", customer).raise_for_status()
        self._accounts.append(name)

    def _transfer(self) -> None:
        source, target = self._rng.sample(CUSTOMERS, 2)
        cents = self._rng.randint(1, DEPOSIT_CENTS)
        transfer = {"id": uuid.uuid4().hex, "source": source, "target": target, "cents": cents}
        response = self._request("/transfers", transfer)
        if response.status_code != httpx.codes.PAYMENT_REQUIRED:
            self._acknowledged.append((response.raise_for_status().json()["position"], transfer))

    def _request(self, path: str, body: object = None) -> httpx.Response:
        """Post until the bank answers. A transfer times out early, so that its retry can race with a thawed worker."""
        url = f"http://127.0.0.1:{self._socket.getsockname()[1]}{path}"
        timeout = SILENCE if path == "/transfers" else TIMEOUT_SECONDS
        while True:
            with contextlib.suppress(httpx.TransportError):
                response = self._client.post(url, json=body, timeout=timeout)
                if response.status_code != httpx.codes.SERVICE_UNAVAILABLE:
                    return response
