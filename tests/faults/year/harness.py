"""The service's processes and providers, its customers' requests, and its operator's shell."""

import contextlib
import os
import shlex
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
import psycopg  # noqa: F401 - preloaded for the workers
from aiohttp import web
from cryptography.fernet import Fernet
from sqlalchemy import NullPool, create_engine

import journal
from docs.examples.billing import providers
from journal.admin import Admin
from journal.contrib.vault import Vault
from journal.values import JobInfo
from tests.faults.year.clock import FileClock
from tests.faults.year.model import Model, address_of
from tests.faults.year.releases import Release, migrate
from tests.support import cli
from tests.support.examples import Example
from tests.support.threads import BackgroundCall, wait_until
from tests.support.workers import TIMEOUT_SECONDS

SERVICE = "tests.faults.year.service"
APP = f"{SERVICE}:app"
RESTORE_DAY = 335
"""The day that is today in real time. PostgreSQL dates a restore by its own clock, which the test cannot shift."""


class Providers(providers.Providers):
    """Also checks the API key, and keeps the recipient of each mail."""

    def __init__(self, on_event: Any) -> None:
        super().__init__(on_event)
        self.valid_key = "sk_test_billing"
        self.delivered: list[tuple[str, str]] = []

    def charged(self) -> list[tuple[str, int, int]]:
        """Return the customer, month and amount of each charge."""
        items = list(vars(providers)["resources"].store.values())
        charges = [item for item in items if item.object == "charge"]
        return [(each.customer.removeprefix("cus_"), int(each.metadata["invoice"]), each.amount) for each in charges]

    @web.middleware
    async def _observe(self, request: Any, handler: Any) -> Any:
        if request.headers["Authorization"] != f"Bearer {self.valid_key}":
            return web.json_response({"error": {"message": "Expired API Key provided"}}, status=401)
        return await super()._observe(request, handler)

    async def handle_DATA(self, connection: Any, session: Any, envelope: Any) -> str:  # noqa: N802 - aiosmtpd hook
        reply = await super().handle_DATA(connection, session, envelope)
        self.delivered.append((envelope.rcpt_tos[0], self.mails[-1]))
        return reply


class Year(Example):
    """Two processes of the service. Each request of a customer goes to both the service and the model."""

    providers: Providers
    clock: FileClock
    shares_clock = False

    def __init__(self, directory: Path, planted_bug: str = "") -> None:
        module = "tests.faults.year.broken" if planted_bug else SERVICE
        super().__init__(module, directory / "journal", 2, FileClock(directory))
        self.directory = directory
        self.providers = Providers(self._on_event)
        self.model = Model()
        self._requests: dict[str, tuple[str, dict[str, str]]] = {}
        restore_time = datetime.now(UTC) + timedelta(minutes=10)  # not before the real time of that step
        self._first_day = restore_time - timedelta(days=RESTORE_DAY)
        self.go_to(0)
        (directory / "logs").mkdir()
        master_key = Fernet.generate_key()
        self.environment |= {
            "RELEASE": Release.FIRST.name,
            "PLANTED_BUG": planted_bug,
            "SERVICE_DIRECTORY": str(directory),
            "JOURNAL_URL": str(directory / "journal"),
            "JOURNAL_LOG": str(directory / "logs" / "operator.log"),
            "DATABASE_URL": f"sqlite:///{directory}/tables.db",
            "VAULT_URL": f"sqlite:///{directory}/keys.db",
            "MASTER_KEY": master_key.decode(),
        }
        self.vault = Vault(create_engine(self.environment["VAULT_URL"], poolclass=NullPool), [master_key])
        self.vault.install()
        self.migrate(Release.FIRST)
        self.run("journal store migrate --create $JOURNAL_URL")

    # Customers

    def subscribe(self, name: str, plan: str, **more: str) -> None:
        self.providers.add_customer(name, "good")
        fields = {"customer": name, "address": address_of(name), "plan": plan, "start": self._today.isoformat()}
        self.request("/subscribe", **fields | more)
        self.model.subscribe(name, plan, self.day)

    def change_plan(self, name: str, plan: str) -> None:
        self.request("/plan", customer=name, plan=plan)
        self.model.change_plan(name, plan)

    def cancel(self, name: str) -> None:
        self.request("/cancel", customer=name)
        self.model.cancel(name)

    def request(self, path: str, **fields: str) -> None:
        key = f"request-{len(self._requests)}"
        self._requests[key] = (path, fields)
        self.send(key)

    def send(self, key: str) -> None:
        """Send or repeat the request that has this key."""
        path, fields = self._requests[key]
        self.post(path, params=fields | {"key": key})

    def totals(self) -> dict[str, int]:
        url = f"http://127.0.0.1:{self._socket.getsockname()[1]}/totals"
        while True:
            with contextlib.suppress(httpx.NetworkError, httpx.RemoteProtocolError):  # Its process has stopped.
                return dict(self._client.get(url).raise_for_status().json())

    @contextlib.contextmanager
    def queries(self) -> Iterator[None]:
        """Query throughout the block. No answer may lack a customer or a payment from before it."""
        earlier = self.model.totals.copy()
        finished = threading.Event()

        def query() -> None:
            while not finished.wait(0.02):
                totals = self.totals()
                is_complete = all(totals.get(name, -1) >= cents for name, cents in earlier.items())
                assert is_complete, f"a query saw a partly built table: {totals}"

        call = BackgroundCall(query)
        try:
            yield
        finally:
            finished.set()
            call.result()

    # The operator

    @property
    def url(self) -> str:
        return self.environment["JOURNAL_URL"]

    def use_database(self, url: str) -> None:
        self.environment["JOURNAL_URL"] = url
        self.environment["DATABASE_URL"] = url.replace("postgresql:", "postgresql+psycopg:")

    def migrate(self, release: Release) -> None:
        migrate(self.environment["DATABASE_URL"], release)

    def run(self, command: str, *, exit_code: int = 0) -> str:
        """Run a `journal` command, and return its output."""
        arguments = [word.replace("$JOURNAL_URL", self.url) for word in shlex.split(command)[1:]]
        call = partial(_run_command, arguments, self.environment, self.clock)
        # A process can import only one release, and open a local journal only once.
        if APP in arguments or not self.url.startswith("postgresql:"):
            with ProcessPoolExecutor(1, self._context) as pool:
                code, output = pool.submit(call).result()
        else:
            code, output = call()
        print(f"day {self.day}$ {command}\n{output}")
        assert code == exit_code, output
        return output

    def advice(self, beginning: str) -> str:
        """Return the first command with this beginning that `journal status` prints."""
        lines = map(str.strip, self.run("journal status $JOURNAL_URL", exit_code=1).splitlines())
        return next(line for line in lines if line.startswith(beginning))

    def start(self, location: str | os.PathLike[str]) -> None:
        for _ in range(self._worker_count):
            self._start_worker()
        self.app = journal.App(location, clock=self.clock, readonly=True)

    def replace_oldest_process(self) -> None:
        self._start_worker()
        oldest = self.workers[0]
        oldest.terminate()
        oldest.join(TIMEOUT_SECONDS)
        assert not oldest.is_alive()
        self.workers.remove(oldest)

    @contextlib.contextmanager
    def rolling_out(self, release: Release, *, missing_handler: str = "") -> Iterator[None]:
        """Check and deploy a release. During the block, one old and one new process are serving."""
        self.environment["RELEASE"] = release.name
        report = self.run(f"journal check {APP}", exit_code=1 if missing_handler else 0)
        if missing_handler:
            assert f"the journal has handler {missing_handler!r}" in report
            assert "1 problem found" in report
        self.replace_oldest_process()
        yield
        self.replace_oldest_process()
        self.run("journal status $JOURNAL_URL")

    def deploy(self, release: Release) -> None:
        with self.rolling_out(release):
            pass

    # Time and the verdict

    def go_to(self, day: int) -> None:
        self.day = day
        self._today = self._first_day + timedelta(days=day)
        self.clock.set(int(self._today.timestamp() * 1e9))

    def wait_until_idle(self) -> None:
        """Also wait until the reactions have a job for each event."""
        super().wait_until_idle()
        wait_until(self._have_reactions_caught_up)
        super().wait_until_idle()

    def settle(self) -> None:
        """Let the service work, and skip its retry delays and grace periods."""
        for _ in range(20):
            self.wait_until_idle()
            if all(map(_is_settled, self.app.jobs())):
                return
            self.advance(timedelta(minutes=5))
        raise AssertionError([job for job in self.app.jobs() if not _is_settled(job)])

    def check(self) -> None:
        """Compare the providers and the table with the model, once the service has done all that is due."""
        self.settle()
        self.model.bill(self.day)
        self.run("journal status $JOURNAL_URL")
        self._compare("charges", self.providers.charged(), self.model.charges)
        self._compare("mails", self.providers.delivered, self.model.mails)
        self.post("/staff/wait-for-tables")
        self._compare("totals", self.totals().items(), self.model.totals.items())

    def _compare(self, name: str, actual: Iterable[object], expected: Iterable[object]) -> None:
        extra = list(Counter(actual) - Counter(expected))
        missing = list(Counter(expected) - Counter(actual))
        assert extra == missing == [], f"day {self.day}: extra {name} {extra}, missing {name} {missing}"

    def _have_reactions_caught_up(self) -> bool:
        cursors = Admin(self.app.journal).status().cursors
        return not any(each.lag_seconds for each in cursors if each.kind == "reaction" and each.is_running)

    def _is_busy(self, job: JobInfo) -> bool:
        if (job.status, job.reason) == ("waiting", "restored"):
            return Admin(self.app.journal).status().restore is None
        return super()._is_busy(job)


def _is_settled(job: JobInfo) -> bool:
    return job.status in ("completed", "parked") or (job.status, job.reason) == ("waiting", "sleep")


def _run_command(arguments: list[str], environment: dict[str, str], clock: FileClock) -> tuple[int, str]:
    shifted_open = partial(journal.open, clock=clock)  # The commands have no option for a clock.
    with mock.patch.dict(os.environ, environment), mock.patch.object(journal, "open", shifted_open):
        result = cli.run(*arguments)
    if isinstance(result.exception, Exception):
        raise result.exception
    return result.exit_code, result.output
