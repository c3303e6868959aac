"""Run the programs of the guide to consumers as real processes."""

import pathlib
import shutil

import pytest

import journal
from tests.integration.docs.pages import ROOT, write_files
from tests.integration.docs.processes import WAIT_SECONDS, read_message, serve

# The guides only mention `follow`. This server sends its events to a browser.
FEED = """
import contextlib

from fastapi import FastAPI, Header
from payments import receipts
from sse_starlette import EventSourceResponse

import journal
from journal.errors import InvalidCursorError

@contextlib.asynccontextmanager
async def lifespan(api):
    async with (
        journal.open_async("disk1/bank.journal") as j,
        j.consumer("receipts", intents=receipts, start="beginning"),
    ):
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
    journal.open("disk1/bank.journal", create=True).close()


def pay(cents: int) -> int:
    with journal.open("disk1/bank.journal") as j:
        return j.append("ann", {"kind": "paid", "cents": cents}, op_id=str(cents)).position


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
    assert "Application shutdown complete" in output.err


def test_feed_asks_for_a_reload_if_a_restore_lost_the_last_event() -> None:
    with journal.open("disk1/bank.journal") as j:
        j.store.backup("backup")
    lost = pay(2)
    shutil.rmtree("disk1/bank.journal")
    journal.restore("backup", "disk1/bank.journal")

    with (
        serve("feed:api") as (_, client),
        client.stream("GET", "/events/ann", headers={"Last-Event-ID": str(lost)}) as response,
    ):
        assert read_message(response.iter_lines())["event"] == "reload"
