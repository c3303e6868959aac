"""Runs the bank in three processes, with clients that repeat each request until it is answered."""

import contextlib
import importlib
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

from docs.examples.shop.providers import Providers
from journal.admin import Admin
from tests.faults.bank import checks
from tests.faults.chaos.faults import Faults, Server
from tests.faults.chaos.service import SILENCE
from tests.support.examples import Example
from tests.support.threads import BackgroundCall, wait_until
from tests.support.workers import TIMEOUT_SECONDS, SharedClock

KILL_POINTS = (
    "after-receipt",
    "mid-transfer",
    "mid-relay",
    "after-commit",
    "after-apply",
    "before-receipt",
    None,
    "before-welcome",
    None,
    None,
)
"""The breakpoints of `service.py` at which workers are killed in turn. `None` is a random worker at a random time."""
KILLS_PER_ROUND = 25
CUSTOMERS = ("ann", "bob", checks.REFUSED_CUSTOMER)
DONOR = "dan"
"""Takes no part in transfers, because the old release cannot load an account that has donated."""
DEPOSIT_CENTS = 100
"""With few customers and little money, transfers often conflict or are refused."""
CLIENTS = 3
BACKLOG_MAX = 20
"""The clients pause at this many pending jobs. On a busy machine, they would otherwise outrun the workers."""
SLOTS = 8
"""The jobs that a worker runs at once, and so the mails that one fault can interrupt in it."""
CURSORS = ("on/welcome", "on/receipt", "statements")
PRELOADED = (
    "pydantic.v1",
    "anyio._backends._asyncio",
    "uvicorn.protocols.http.auto",
    "uvicorn.lifespan.on",
    "journal.contrib.smtp",
    "journal._storage.lmdb.store",
    "journal._storage.postgres.store",
)
"""The workers are forked from a process that has imported this module, so they need not import these again."""

for _module in PRELOADED:
    importlib.import_module(_module)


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
        bank.deploy()
        bank.roll_back()
        bank.deploy()
        while bank.kills < kills:
            bank.rebuild_during_apply()
            bank.crash_during_rebuild()
            for point in ("before-receipt", "mid-transfer", "mid-relay"):
                bank.freeze(point)
            if server:
                bank.fail_over(server)
            for _ in range(min(KILLS_PER_ROUND, kills - bank.kills)):
                bank.crash(next(points))
            bank.read_own_write()
        return bank.check()


class MailServer(Providers):
    async def handle_RCPT(self, server: Any, session: Any, envelope: Any, address: str, options: Any) -> str:  # noqa: N802 - aiosmtpd hook
        if address.startswith(f"{checks.REFUSED_CUSTOMER}@"):
            return "550 no such mailbox"
        return await super().handle_RCPT(server, session, envelope, address, options)


class Bank(Example):
    """The workers, the mail server and the clients. Each fault returns when it is over."""

    shares_clock = False

    def __init__(self, directory: Path, location: str, *, seed: int = 1, bug: str = "") -> None:
        super().__init__("tests.faults.bank.service", location, 3, SharedClock(time.time_ns(), is_running=True))
        self.providers = MailServer(self._on_event)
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
        self.environment["BANK_RELEASE"] = "old"

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            stack.push(super().__enter__())
            for name in (*CUSTOMERS, DONOR):
                self._open_account(name)
            self._catch_up()
            self._clients = [BackgroundCall(self._send_requests) for _ in range(CLIENTS)]
            self._clients.append(BackgroundCall(self._query_statements))
            self.callback(self._is_stopping.set)
            self._wait_for_transfers(5)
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
        """Start a rebuild while a worker is frozen between applying a page and moving the cursor."""
        with self._frozen("after-apply"):
            rebuild = BackgroundCall(self._rebuild)  # The frozen worker may hold the writer lock.
            time.sleep(1.5 * SILENCE)
        rebuild.result()
        self.read_own_write()

    def crash_during_rebuild(self) -> None:
        """Kill a worker that has dropped the table. The client then asks another one."""
        self._faults["kills"] += 1
        (self._directory / "mid-reset").touch()
        rebuild = BackgroundCall(self._rebuild)
        self.kill(self._stopped_worker())
        rebuild.result()
        self.read_own_write()

    def deploy(self) -> None:
        """Replace the workers one by one with the release that adds donations, and use those at once."""
        self._faults["deployments"] += 1
        for worker in self.workers.copy():
            self._replace(worker, "new")
            for _ in range(3):
                self._donate()
            self._catch_up()  # One new worker is enough.
        self.read_own_write()

    def roll_back(self) -> None:
        """Return to the old release with a donation unread. The relay and the read model must wait and report it."""
        self._faults["rollbacks"] += 1
        *others, last = self.workers
        for worker in others:
            self._donate()
            self._replace(worker, "old")
        self._replace(last, "new-without-worker")
        position = self._donate()
        self._replace(self.workers[-1], "old")

        admin = Admin(self.app.journal)
        wait_until(
            lambda: {each.name for each in admin.status().cursors if "Donated" in (each.error or "")} == set(CURSORS),
            is_expensive=True,
        )
        self._wait_for_transfers(5)
        cursors = admin.status().cursors
        assert all(each.cursor < position for each in cursors), f"passed an unknown type at {position}: {cursors}"
        checks.check_statements(self.app.journal, self._statements, is_complete=False)

    def read_own_write(self) -> None:
        self._wait_for_transfers(1)
        position, transfer = self._acknowledged[-1]
        response = self._request(f"/statements/{transfer['target']}?position={position}", method="GET")
        assert [transfer["id"], transfer["cents"]] in response.raise_for_status().json()["lines"]

    def fail_over(self, server: Server) -> None:
        self._faults["failovers"] += 1
        server.fail_over()
        self._wait_for_transfers(5)
        self._catch_up()  # The relay and the read model must continue without a restart.

    def _wait_for_transfers(self, count: int) -> None:
        total = len(self._acknowledged) + count
        wait_until(lambda: len(self._acknowledged) >= total, is_expensive=True)

    def check(self) -> str:
        """Stop the clients, let the bank finish its work, check the outcome, and return a summary."""
        self._is_stopping.set()
        for client in self._clients:
            client.result()
        self._catch_up()
        wait_until(
            lambda: all(job.status in ("completed", "failed", "parked") for job in self.app.jobs()), is_expensive=True
        )
        assert all(worker.is_alive() for worker in self.workers)
        j = self.app.journal
        checks.check_money(j, DEPOSIT_CENTS * len(self._accounts))
        checks.check_transfers(j, self._acknowledged)
        checks.check_statements(j, self._statements, is_complete=True)
        self.post("/rebuild")
        self._catch_up()
        checks.check_statements(j, self._statements, is_complete=True)
        jobs = checks.check_jobs(self.app)
        interrupted = self._faults["kills"] + self._faults["freezes"] + self._faults["failovers"] * len(self.workers)
        mails = checks.check_mails(self.app, [subject for _, subject in self.providers.mails], SLOTS * interrupted)
        wait_until(lambda: not any(each.error for each in Admin(j).status().cursors), is_expensive=True)
        faults = ", ".join(f"{count} {kind}" for kind, count in self._faults.items())
        return f"{faults}; {len(self._acknowledged)} transfers, {jobs} jobs; {mails}"

    def _rebuild(self) -> None:
        # The rebuild would hide an earlier mistake.
        checks.check_statements(self.app.journal, self._statements, is_complete=False)
        self._faults["rebuilds"] += 1
        self._request("/rebuild").raise_for_status()

    def _replace(self, worker: BaseProcess, release: str) -> None:
        worker.terminate()
        worker.join(TIMEOUT_SECONDS)
        assert not worker.is_alive(), "a worker did not stop at SIGTERM"
        self.workers.remove(worker)
        self.environment["BANK_RELEASE"] = release
        self._start_worker()

    def _catch_up(self) -> None:
        head = self.app.journal.head()
        for name in CURSORS:
            self.app.journal.wait_for_cursor(name, head, TIMEOUT_SECONDS)

    @contextlib.contextmanager
    def _frozen(self, point: str) -> Iterator[None]:
        self._faults["freezes"] += 1
        worker = self._stop_at(point)
        yield
        psutil.Process(worker.pid).resume()

    def _stop_at(self, point: str) -> BaseProcess:
        """Return the first worker that reaches a breakpoint, which freezes it."""
        (self._directory / point).touch()
        return self._stopped_worker()

    def _stopped_worker(self) -> BaseProcess:
        def stopped() -> list[BaseProcess]:
            return [worker for worker in self.workers if psutil.Process(worker.pid).status() == psutil.STATUS_STOPPED]

        wait_until(stopped, is_expensive=True)
        return stopped()[0]

    def _query_statements(self) -> None:
        while not self._is_stopping.wait(0.05):
            checks.check_no_half_transfer(self._statements)

    def _send_requests(self) -> None:
        while not self._is_stopping.wait(self._rng.uniform(0, 1)):
            if len(list(self.app.jobs(status="pending"))) > BACKLOG_MAX:
                continue
            if self._rng.random() < 0.05 or (self._directory / "before-welcome").exists():
                self._open_account(uuid.uuid4().hex)
            else:
                self._transfer()

    def _open_account(self, name: str) -> None:
        customer = {"name": name, "email": f"{name}@example.org", "cents": DEPOSIT_CENTS}
        self._request("/accounts", customer).raise_for_status()
        self._accounts.append(name)

    def _transfer(self) -> None:
        source, target = self._rng.sample(CUSTOMERS, 2)
        cents = self._rng.randint(1, DEPOSIT_CENTS // 2)
        transfer = {"id": uuid.uuid4().hex, "source": source, "target": target, "cents": cents}
        response = self._request("/transfers", transfer)
        if "insufficient funds" not in response.text:
            self._acknowledged.append((response.raise_for_status().json()["position"], transfer))

    def _donate(self) -> int:
        donation = {"id": f"donations-{uuid.uuid4().hex}", "source": DONOR, "target": "ann", "cents": 1}
        while (response := self._request("/donations", donation)).status_code == httpx.codes.NOT_FOUND:
            pass  # A worker of the old release has answered.
        position: int = response.raise_for_status().json()["position"]
        self._acknowledged.append((position, donation))
        return position

    def _request(self, path: str, body: object = None, *, method: str = "POST") -> httpx.Response:
        """Repeat until the bank answers. A transfer times out early, so its retry can race with a thawed worker."""
        url = f"http://127.0.0.1:{self._socket.getsockname()[1]}{path}"
        timeout = SILENCE if path == "/transfers" else TIMEOUT_SECONDS
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            assert time.monotonic() < deadline, f"no answer to {path}"
            with contextlib.suppress(httpx.TransportError):
                response = self._client.request(method, url, json=body, timeout=timeout)
                if response.status_code != httpx.codes.SERVICE_UNAVAILABLE:
                    return response
