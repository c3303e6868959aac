"""Run the asyncio service of the guide to agents through `explore`, and on two workers that get killed."""

import asyncio
import contextlib
import json
import subprocess
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib import import_module
from pathlib import Path
from typing import Any

import httpx
import pytest

import journal
from journal import AsyncJournal, Refused, Saga, SagaState
from journal.testing import AsyncWork, ManualClock, explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import python
from tests.support.platforms import needs_signals
from tests.support.threads import TIMEOUT_SECONDS, wait_until

PROVIDERS = ["model", "bank"]
RUN = "run-1"
CENTS = 500
INPUT = {"prompt": "Help", "cents": CENTS}
ENDINGS = ("refunded", "cancelled", "expired", "failed")
DECLINES = {"model": "prompt_too_long", "bank": "no_refund"}

Answer = tuple[int, dict[str, str]]


class Books:
    """What the providers have really done for each run. Only the bank recognizes a repeated key."""

    def __init__(self) -> None:
        self.done: dict[str, list[str]] = defaultdict(list)
        self.rejecting: set[tuple[str, str]] = set()
        self._answers: dict[str, Answer] = {}

    def answer(self, provider: str, key: str, body: dict[str, Any]) -> Answer:
        run = body["run"]
        expected = {"prompt": "Help"} if provider == "model" else {"cents": CENTS}
        assert body == {"run": run, **expected}
        if provider == "model" or key not in self._answers:
            if (run, provider) in self.rejecting:
                self._answers[key] = 400, {"error": DECLINES[provider]}
            else:
                self._answers[key] = 200, {"id": provider}
                self.done[run].append(provider)
        return self._answers[key]

    def check(self, run: str, status: str) -> None:
        counts = Counter(self.done[run])
        assert status in ENDINGS
        assert counts["bank"] == (status == "refunded")
        assert counts["model"] or status in ("cancelled", "failed")
        assert status != "failed" or any(rejected == run for rejected, _ in self.rejecting)


def describe(run: SagaState[Any]) -> str:
    """Return the status of a run, or how it has ended."""
    if run.status != "undone":
        return "refunded" if run.status == "done" else run.status
    if run.reason == "cancelled":
        return "cancelled"
    return "expired" if run.step == "approval" else "failed"


@pytest.fixture
def service(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    for provider in PROVIDERS:
        monkeypatch.setenv(f"{provider.upper()}_URL", f"http://providers/{provider}")
    with listings("integrations/agents.md", tmp_path):
        yield import_module("runs")


def fake_client(books: Books) -> httpx.AsyncClient:
    def answer(request: httpx.Request) -> httpx.Response:
        provider = request.url.path.strip("/")
        status, reply = books.answer(provider, request.headers["Idempotency-Key"], json.loads(request.content))
        return httpx.Response(status, json=reply)

    return httpx.AsyncClient(transport=httpx.MockTransport(answer))


@pytest.mark.parametrize("approves, surprises", [(True, 2), (False, 1)], ids=["approved", "ignored"])
def test_every_history_ends_and_agrees_with_the_providers(service: Any, approves: bool, surprises: int) -> None:
    runs, endings = service.runs, set()

    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        books = Books()
        service.client = fake_client(books)
        meanwhile: dict[str, Any] = {"the user cancels": partial(runs.cancel, j, RUN)}
        only_if = {}
        for provider in PROVIDERS:
            meanwhile[f"{provider} rejects"] = partial(books.rejecting.add, (RUN, provider))
            only_if[f"{provider} rejects"] = lambda: not books.done[RUN]  # saves time
        finish = partial(work, runs.intents(j), meanwhile=meanwhile, only_if=only_if)

        await runs.start(j, RUN, INPUT)
        if approves:
            await finish(duration=timedelta(seconds=30))
            with contextlib.suppress(Refused):
                await runs.answer(j, RUN, "approval")
        assert not await finish()

        status = describe(await runs.get(j, RUN))
        books.check(RUN, status)
        endings.add(status)

    explore(scenario, surprises=surprises, state=runs.reducer)

    assert endings >= {"refunded" if approves else "expired", "cancelled", "failed"}
    assert approves or "refunded" not in endings


async def run_once(runs: Saga[Any]) -> tuple[str, list[Any]]:
    """Take a run as far as it gets without retries, and return its status and its failed effects."""
    async with journal.open_async(":memory:", state=runs.reducer) as j:
        run = await runs.run(j, RUN, INPUT)
        return run.status, [record async for record in j.effects(phase="failed")]


@pytest.mark.parametrize("status, text", [(413, "<html>"), (400, '{"error": "Your credit balance is too low"}')])
def test_rejection_that_is_not_a_listed_decline_is_retried_without_being_in_doubt(
    service: Any, status: int, text: str
) -> None:
    service.client = httpx.AsyncClient(transport=httpx.MockTransport(lambda _: httpx.Response(status, text=text)))

    run_status, [record] = asyncio.run(run_once(service.runs))

    assert (run_status, record.reason) == ("running", "not-performed")


def test_model_that_takes_nine_minutes_is_asked_once(service: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            asked.append(await reader.readuntil(b"}"))
            await asyncio.sleep(0.01)  # The client starts to wait for the response.
            loop = asyncio.get_running_loop()
            monkeypatch.setattr(loop, "time", lambda now=loop.time: now() + 540)
            await asyncio.sleep(0.01)
            writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1\r\n\r\n1")

    async def run() -> str:
        service.client = httpx.AsyncClient(trust_env=False)
        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server, service.client:
            port = server.sockets[0].getsockname()[1]
            monkeypatch.setenv("MODEL_URL", f"http://127.0.0.1:{port}")
            status, _ = await run_once(service.runs)
        return status

    assert asyncio.run(run()) == "waiting"
    assert len(asked) == 1


def test_late_approval_is_refused_although_no_consumer_has_fired_the_deadline(service: Any) -> None:
    service.client = fake_client(Books())

    async def approve_late() -> None:
        clock = ManualClock()
        async with journal.open_async(":memory:", state=service.runs.reducer, clock=clock) as j:
            assert (await service.runs.run(j, RUN, INPUT)).status == "waiting"
            clock.advance(timedelta(seconds=61))
            await service.runs.answer(j, RUN, "approval")

    with pytest.raises(Refused):
        asyncio.run(approve_late())


WORKER = """
import asyncio, os, sys
for provider in ("model", "bank"):
    os.environ[f"{provider.upper()}_URL"] = f"{sys.argv[2]}/{provider}"
import runs

async def main():
    async with runs.serve(sys.argv[1]):
        await asyncio.Event().wait()

asyncio.run(main())
"""

# Each plan has what the user does or a provider rejects, and the status in which the run must end.
PLANS = [
    ("approve", "refunded"),
    ("cancel at model", "cancelled"),
    ("cancel at bank", "refunded"),
    ("reject at model", "failed"),
    ("reject at bank", "failed"),
]
KILLS = {("run-0", "model"), ("run-8", "model"), ("run-10", "bank"), ("run-19", "bank")}


class Providers(HTTPServer):
    """Plays the providers and the users. A worker's URLs start with its index, which says whom to kill."""

    request_queue_size = 128

    def __init__(self, j: journal.Journal, runs: Saga[Any]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.books = Books()
        self.plans = {f"run-{number}": PLANS[number % len(PLANS)] for number in range(20)}
        self.kills = set(KILLS)
        self.workers: list[subprocess.Popen[str]] = []
        self.killed: set[subprocess.Popen[str]] = set()
        self._j, self._runs = j, runs

    def cancel(self, run: str) -> None:
        with contextlib.suppress(Refused):
            self._runs.cancel(self._j, run)

    def receive(self, path: str, key: str, body: dict[str, Any]) -> Answer:
        _, index, provider = path.split("/")
        run, worker = body["run"], self.workers[int(index)]
        action, _ = self.plans[run]
        if action == f"reject at {provider}":
            self.books.rejecting.add((run, provider))
        if action == f"cancel at {provider}":
            self.cancel(run)
        answer = self.books.answer(provider, key, body)
        if (run, provider) in self.kills:
            self.kills.remove((run, provider))
            self.killed.add(worker)
            worker.kill()
        return answer


class Handler(BaseHTTPRequestHandler):
    server: Providers

    def do_POST(self) -> None:
        with contextlib.suppress(ConnectionError):  # The worker may have been killed.
            if content := self.rfile.read(int(self.headers["Content-Length"])):
                status, body = self.server.receive(self.path, self.headers["Idempotency-Key"], json.loads(content))
                reply = json.dumps(body).encode()
                self.send_response_only(status)
                self.send_header("Content-Length", str(len(reply)))
                self.end_headers()
                self.wfile.write(reply)


@needs_signals
@pytest.mark.postgres
def test_twenty_runs_on_two_workers_agree_with_the_providers_despite_kills(
    service: Any, postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    edit("runs.py", "run_timeout=30", "run_timeout=30, grace=0.1")
    edit("runs.py", "minutes=1", "hours=1")  # A loaded machine mustn't make the approvals late.
    runs = service.runs
    with contextlib.ExitStack() as stack:
        j = stack.enter_context(journal.open(postgres_url, state=runs.reducer, create=True))
        providers = stack.enter_context(Providers(j, runs))
        threading.Thread(target=providers.serve_forever, args=(0.01,)).start()
        stack.callback(providers.shutdown)
        for run in providers.plans:
            runs.start(j, run, INPUT)
        statuses = dict.fromkeys(providers.plans, "running")

        def play_users_and_restart_workers(awaited: str) -> bool:
            while len(providers.workers) - len(providers.killed) < 2:
                url = f"http://127.0.0.1:{providers.server_port}/{len(providers.workers)}"
                providers.workers.append(stack.enter_context(python("-c", WORKER, postgres_url, url)))
            statuses.update({run: describe(runs.get(j, run)) for run in statuses if statuses[run] not in ENDINGS})
            for run, status in statuses.items():
                if status == "waiting":
                    runs.answer(j, run, "approval")
            return statuses[awaited] in ENDINGS

        for run in providers.plans:
            wait_until(partial(play_users_and_restart_workers, run), is_expensive=True)
        j.wait_for_cursor("run", j.head(), timeout=TIMEOUT_SECONDS)

        for run, (_, ending) in providers.plans.items():
            assert describe(runs.get(j, run)) == ending, run
            providers.books.check(run, ending)
        assert not providers.kills
