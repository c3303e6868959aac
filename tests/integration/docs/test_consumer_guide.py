"""Run the programs of the guide to consumers as real processes."""

import pathlib
import shutil
import socket

import httpx
import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, check_no_mistakes, edit, write_files
from tests.integration.docs.processes import WAIT_SECONDS, python, read_message, serve
from tests.support.threads import wait_until

GUNICORN = ["-m", "gunicorn", "wsgiref.simple_server:demo_app", "--bind", "127.0.0.1:0", "--no-control-socket"]

PROCESS_ID_APP = """
import os

def app(environ, start_response):
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]
"""

# The guides only mention `follow`. This server sends its events to a browser.
FEED = """
import contextlib

from fastapi import FastAPI, Header
from payments import JOURNAL, receipts
from sse_starlette import EventSourceResponse

import journal
from journal.errors import InvalidCursorError

@contextlib.asynccontextmanager
async def lifespan(api):
    async with journal.open_async(JOURNAL) as j, j.consumer("receipts", intents=receipts, start="beginning"):
        api.state.journal = j
        yield

api = FastAPI(lifespan=lifespan)

async def messages(j, stream, after):
    try:
        async for event in j.follow(stream, after=after):
            yield {"id": str(event.position), "data": str(event.data["cents"])}
    except InvalidCursorError:
        yield {"event": "reload", "data": stream}

@api.get("/events/{account}")
async def feed(account: str, last_event_id: int = Header(0)):
    return EventSourceResponse(messages(api.state.journal, account, last_event_id))
"""


@pytest.fixture(autouse=True)
def _files(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/guides/consumers.md")
    pathlib.Path("feed.py").write_text(FEED, encoding="utf-8")
    pathlib.Path("disk1").mkdir()
    journal.open("disk1/bank.journal").close()


def extend(name: str, text: str) -> None:
    with pathlib.Path(name).open("a", encoding="utf-8") as source:
        source.write(text)


def pay(cents: int) -> int:
    with journal.open("disk1/bank.journal") as j:
        return j.append("ann", {"cents": cents}, op_id=str(cents)).position


def test_feed_resumes_after_last_event_id_and_ends_on_sigterm(capfd: pytest.CaptureFixture[str]) -> None:
    with serve("feed:api") as (server, client):
        pay(5)
        with client.stream("GET", "/events/ann") as response:
            first = read_message(response.iter_lines())
        position = pay(2)

        with client.stream("GET", "/events/ann", headers={"Last-Event-ID": first["id"]}) as response:
            lines = response.iter_lines()
            assert read_message(lines) == {"id": str(position), "data": "2"}
            server.terminate()
            server.wait(WAIT_SECONDS)

    output = capfd.readouterr()
    check_no_mistakes(output.out + output.err)
    assert "Application shutdown complete" in output.err


def test_feed_asks_for_a_reload_if_a_restore_lost_the_last_event() -> None:
    with journal.open("disk1/bank.journal") as j:
        j.backup("backup")
    lost = pay(2)
    shutil.rmtree("disk1/bank.journal")
    journal.restore("backup", "disk1/bank.journal")

    with (
        serve("feed:api") as (_, client),
        client.stream("GET", "/events/ann", headers={"Last-Event-ID": str(lost)}) as response,
    ):
        assert read_message(response.iter_lines())["event"] == "reload"


def test_worker_finishes_its_running_effect_on_sigterm() -> None:
    extend("payments.py", "mailer.seconds = 0.5\n")
    mailer = FakeProvider("mail.db")

    with journal.open("disk1/bank.journal") as j, python(*GUNICORN) as worker:
        j.append("ann", {"cents": 5}, op_id="1")
        wait_until(mailer.history)
        worker.terminate()

        assert worker.wait(WAIT_SECONDS) == 0
        assert [effect.phase for effect in j.effects()] == ["accepted"]


def test_worker_whose_consumer_has_ended_is_replaced() -> None:
    pathlib.Path("web.py").write_text(PROCESS_ID_APP, encoding="utf-8")

    with journal.open("disk1/bank.journal") as j, socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        command = ["-m", "gunicorn", "web:app", "--bind", f"fd://{listener.fileno()}", "--no-control-socket"]
        with python(*command, pass_fds=(listener.fileno(),)) as server:
            try:
                only_worker = httpx.get(url, timeout=WAIT_SECONDS).text
                j.delete_cursor("receipts")
                wait_until(lambda: httpx.get(url, timeout=WAIT_SECONDS).text != only_worker, is_expensive=True)
                j.wait_for_cursor("receipts", j.append("ann", {"cents": 5}, op_id="1").position)
            finally:
                server.terminate()
                server.wait(WAIT_SECONDS)


def test_worker_starts_and_retries_an_event_that_intents_rejects() -> None:
    edit("gunicorn.conf.py", "timeout=2", f"timeout={WAIT_SECONDS}")  # `recover` must meet the error first.
    edit("payments.py", "    key = ", "    assert next(answers, True)\n    key = ")
    extend("payments.py", "answers = iter([False])\n")
    mailer = FakeProvider("mail.db")
    with journal.open("disk1/bank.journal") as j:
        j.append("ann", {"cents": 5}, op_id="1")

    with python(*GUNICORN) as worker:
        wait_until(lambda: mailer.deliveries() or worker.poll())
        worker.terminate()

        assert worker.wait(WAIT_SECONDS) == 0
