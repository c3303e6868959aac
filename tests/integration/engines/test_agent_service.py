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
from journal import AsyncJournal, Refused
from journal.testing import AsyncWork, ManualClock, explore
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import python
from tests.support.platforms import needs_signals
from tests.support.threads import TIMEOUT_SECONDS, wait_until

PROVIDERS = ["model", "tickets", "chat", "bank"]
RUN = "run-1"
CENTS = 500
DECLINES = {"model": "prompt_too_long", "tickets": "invalid_ticket", "chat": "no_channel", "bank": "no_refund"}

Answer = tuple[int, dict[str, str]]


class Books:
    """What the providers have really done for each run. Only the tracker and the bank recognize a repeated key."""

    def __init__(self) -> None:
        self.done: dict[str, list[str]] = defaultdict(list)
        self.rejecting: set[tuple[str, str]] = set()
        self._answers: dict[str, Answer] = {}

    def answer(self, provider: str, key: str, body: dict[str, Any]) -> Answer:
        run = body["run"]
        expected = {"model": {"prompt": "Help"}, "tickets": {"reply": {"id": "model"}}}
        assert body == {"run": run, **expected.get(provider, {"cents": CENTS})}
        if provider in ("model", "chat") or key not in self._answers:
            if (run, provider) in self.rejecting:
                self._answers[key] = 400, {"error": DECLINES[provider]}
            else:
                self._answers[key] = 200, {"id": provider}
                self.done[run].append(provider)
        return self._answers[key]

    def check(self, run: str, status: str) -> None:
        counts = Counter(self.done[run])
        assert status in ("refunded", "cancelled", "expired", "failed")
        assert counts["bank"] == (status == "refunded")
        assert counts["chat"] <= counts["tickets"] <= min(counts["model"], 1)
        assert counts["tickets"] or status in ("cancelled", "failed")
        assert status != "failed" or any(rejected == run for rejected, _ in self.rejecting)


@pytest.fixture
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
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
def test_every_history_ends_and_agrees_with_the_providers(runs: Any, approves: bool, surprises: int) -> None:
    endings = set()

    async def scenario(j: AsyncJournal, work: AsyncWork) -> None:
        books = Books()
        steps = partial(runs.steps, j, fake_client(books))
        meanwhile: dict[str, Any] = {"the user cancels": partial(runs.change, j, RUN, "cancelled")}
        only_if = {}
        for provider in PROVIDERS:
            meanwhile[f"{provider} rejects"] = partial(books.rejecting.add, (RUN, provider))
            only_if[f"{provider} rejects"] = lambda: not books.done[RUN]  # saves time
        finish = partial(work, steps, meanwhile=meanwhile, only_if=only_if)

        await runs.change(j, RUN, "working", prompt="Help", cents=CENTS)
        if approves:
            await finish(duration=timedelta(seconds=30))
            with contextlib.suppress(Refused):
                await runs.change(j, RUN, "approved")
        assert not await finish()

        status = (await j.load(RUN)).state["status"]
        books.check(RUN, status)
        endings.add(status)

    explore(scenario, surprises=surprises, state=runs.state)

    assert endings >= {"refunded" if approves else "expired", "cancelled", "failed"}
    assert approves or "refunded" not in endings


def test_rejection_that_is_not_a_listed_decline_is_retried_without_being_in_doubt(runs: Any) -> None:
    async def reject() -> None:
        client = httpx.AsyncClient(transport=httpx.MockTransport(lambda _: httpx.Response(413, text="<html>")))
        async with journal.open_async(":memory:", state=runs.state) as j:
            await runs.change(j, RUN, "working", prompt="Help", cents=CENTS)
            await j.recover("runs", intents=partial(runs.steps, j, client))
            record = await j.get_effect((RUN, "model"))
        assert (record.phase, record.reason) == ("failed", "not-performed")

    asyncio.run(reject())


def test_late_approval_is_refused_although_no_consumer_has_fired_the_deadline(runs: Any) -> None:
    async def approve_late() -> None:
        clock = ManualClock()
        async with journal.open_async(":memory:", state=runs.state, clock=clock) as j:
            await runs.change(j, RUN, "working", prompt="Help", cents=CENTS)
            await j.recover("runs", intents=partial(runs.steps, j, fake_client(Books())))
            clock.advance(timedelta(seconds=61))
            await runs.change(j, RUN, "approved")

    with pytest.raises(Refused, match="the run is expired"):
        asyncio.run(approve_late())


WORKER = """
import asyncio, os, sys
for provider in ("model", "tickets", "chat", "bank"):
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
    ("approve", "refunded"),
    ("cancel at model", "cancelled"),
    ("cancel at tickets", "cancelled"),
    ("cancel at chat", "cancelled"),
    ("cancel at bank", "refunded"),
    ("reject at model", "failed"),
    ("reject at tickets", "failed"),
    ("reject at bank", "failed"),
    ("ignore", "expired"),
]
KILLS = {("run-6", "model"), ("run-3", "tickets"), ("run-10", "chat"), ("run-21", "bank"), ("run-38", "bank")}


class Providers(HTTPServer):
    """Plays the providers and the users. A worker's URLs start with its index, which says whom to kill."""

    request_queue_size = 128

    def __init__(self, j: journal.Journal, move: Any) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.books = Books()
        self.plans = {f"run-{number}": PLANS[number % len(PLANS)] for number in range(40)}
        self.kills = set(KILLS)
        self.workers: list[subprocess.Popen[str]] = []
        self.killed: set[subprocess.Popen[str]] = set()
        self._j, self._move = j, move

    def request(self, run: str, status: str, **details: object) -> None:
        with contextlib.suppress(Refused):
            self._j.execute(self._move, run, {"status": status, **details}, key=f"{run}/{status}")

    def receive(self, path: str, key: str, body: dict[str, Any]) -> Answer:
        _, index, provider = path.split("/")
        run, worker = body["run"], self.workers[int(index)]
        action, _ = self.plans[run]
        if action == f"reject at {provider}":
            self.books.rejecting.add((run, provider))
        if action == f"cancel at {provider}":
            self.request(run, "cancelled")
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


def expire_now(tx: journal.Transaction, run: str) -> None:
    tx.cancel_timers(run)
    tx.schedule(run, {"status": "expired"}, after=timedelta(0))


@needs_signals
@pytest.mark.postgres
def test_forty_runs_on_two_workers_agree_with_the_providers_despite_kills(
    runs: Any, postgres_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    edit("runs.py", "run_timeout=30", "run_timeout=30, grace=0.1")
    edit("runs.py", "minutes=1", "hours=1")  # A loaded machine mustn't make the approvals late.
    with contextlib.ExitStack() as stack:
        j = stack.enter_context(journal.open(postgres_url, state=runs.state, create=True))
        providers = stack.enter_context(Providers(j, runs.move))
        threading.Thread(target=providers.serve_forever, args=(0.01,)).start()
        stack.callback(providers.shutdown)
        for run in providers.plans:
            providers.request(run, "working", prompt="Help", cents=CENTS)
        statuses = dict.fromkeys(providers.plans, "working")
        expiring: set[str] = set()

        def play_users_and_restart_workers(awaited: str) -> bool:
            while len(providers.workers) - len(providers.killed) < 2:
                url = f"http://127.0.0.1:{providers.server_port}/{len(providers.workers)}"
                providers.workers.append(stack.enter_context(python("-c", WORKER, postgres_url, url)))
            statuses.update({run: j.load(run).state["status"] for run in statuses if statuses[run] in runs.NEXT})
            for run, (action, ending) in providers.plans.items():
                chat = j.get_effect((run, "chat")) if statuses[run] == "waiting" else None
                if chat is None or chat.phase not in ("accepted", "uncertain") or run in expiring:
                    continue
                if action == "ignore":
                    expiring.add(run)
                    j.execute(expire_now, run, key=f"{run}/sooner")
                elif ending == "cancelled":  # A kill may have lost the message to the chat.
                    providers.request(run, "cancelled")
                else:
                    providers.request(run, "approved")
            return statuses[awaited] not in runs.NEXT

        for run in providers.plans:
            wait_until(partial(play_users_and_restart_workers, run), is_expensive=True)
        j.wait_for_cursor("runs", j.head(), timeout=TIMEOUT_SECONDS)

        for run, (_, ending) in providers.plans.items():
            assert j.load(run).state["status"] == ending, run
            providers.books.check(run, ending)
        assert not providers.kills
