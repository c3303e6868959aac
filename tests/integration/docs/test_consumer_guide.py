"""Run the programs of the guide to the low-level API as real processes."""

import pathlib
import shutil
import signal
import subprocess
import sys

import httpx
import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, check_no_mistakes, edit, write_files
from tests.integration.docs.processes import WAIT_SECONDS, python, read_message, serve
from tests.support.threads import wait_until

GUNICORN = ["-m", "gunicorn", "wsgiref.simple_server:demo_app", "--bind", "127.0.0.1:0", "--no-control-socket"]

# The guide only mentions `follow`. This route sends its events to a browser.
FEED = """
from fastapi import Header
from server import api
from sse_starlette import EventSourceResponse

from journal.errors import InvalidCursorError

async def messages(j, stream, after):
    try:
        async for event in j.follow(stream, after=after):
            yield {"id": str(event.position), "data": str(event.data.cents)}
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


def pay(client: httpx.Client, cents: int) -> int:
    return int(client.put(f"/payments/{cents}?account=ann&cents={cents}").json()["position"])


def test_feed_resumes_after_last_event_id_and_ends_on_sigterm(capfd: pytest.CaptureFixture[str]) -> None:
    with serve("feed:api") as (server, client):
        pay(client, 5)
        with client.stream("GET", "/events/ann") as response:
            first = read_message(response.iter_lines())
        position = pay(client, 2)

        with client.stream("GET", "/events/ann", headers={"Last-Event-ID": first["id"]}) as response:
            lines = response.iter_lines()
            assert read_message(lines) == {"id": str(position), "data": "2"}
            server.terminate()
            server.wait(WAIT_SECONDS)

    output = capfd.readouterr()
    check_no_mistakes(output.out + output.err)
    assert "Application shutdown complete" in output.err


def test_rebuild_removes_the_events_that_a_restore_lost() -> None:
    with serve("feed:api") as (_, client), journal.open("disk1/bank.journal") as j:
        pay(client, 5)
        j.backup("backup")
        lost = pay(client, 2)
        assert client.get(f"/balances?position={lost}").json() == {"ann": 7}
    shutil.rmtree("disk1/bank.journal")
    journal.restore("backup", "disk1/bank.journal")

    with serve("feed:api") as (_, client):
        position = pay(client, 1)
        subprocess.run([sys.executable, "rebuild.py"], check=True)
        assert client.get(f"/balances?position={position}").json() == {"ann": 6}

        with client.stream("GET", "/events/ann", headers={"Last-Event-ID": str(lost)}) as response:
            assert read_message(response.iter_lines())["event"] == "reload"


def test_query_gets_503_while_the_read_model_is_behind() -> None:
    server = pathlib.Path("server.py")
    source = server.read_text(encoding="utf-8").replace("timeout=10", "timeout=0.01")
    server.write_text(f"{source}balances.apply = lambda events: 1 / 0\n", encoding="utf-8")

    with serve("server:api") as (_, client):
        position = pay(client, 5)

        assert client.get(f"/balances?position={position}").status_code == 503


def test_read_model_refuses_a_page_that_was_read_before_a_rebuild() -> None:
    program = """
import journal, balances, payments
view = balances.Balances()
with journal.open(":memory:", events=payments.Paid) as j:
    first, second = j.append_all("ann", [("1", payments.Paid(1)), ("2", payments.Paid(2))])
view.checkpoint()
view.apply([first])
view.checkpoint()
view.clear()
try:
    view.apply([second])
except RuntimeError:
    print(view.checkpoint(), view.read())
"""

    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "0 {}\n"


def test_server_ends_if_a_consumer_raises(capfd: pytest.CaptureFixture[str]) -> None:
    with journal.open("disk1/bank.journal") as j:
        with serve("server:api") as (server, client):
            client.get("/balances")
            j.delete_cursor("receipts")
            assert server.wait(WAIT_SECONDS) == -signal.SIGTERM
        assert "consumer_ended" in capfd.readouterr().err


def test_worker_finishes_its_running_effect_on_sigterm() -> None:
    extend("payments.py", "mailer.seconds = 0.5\n")
    mailer = FakeProvider("mail.db")

    with journal.open("disk1/bank.journal") as j, python(*GUNICORN) as worker:
        j.append("ann", {"type": "paid", "cents": 5}, op_id="1")
        wait_until(mailer.history)
        worker.terminate()

        assert worker.wait(WAIT_SECONDS) == 0
        assert [effect.phase for effect in j.effects()] == ["accepted"]


def test_worker_starts_and_retries_an_event_that_intents_rejects() -> None:
    edit("payments.py", "    key = ", "    assert next(answers, True)\n    key = ")
    extend("payments.py", "answers = iter([False])\n")
    mailer = FakeProvider("mail.db")
    with journal.open("disk1/bank.journal") as j:
        j.append("ann", {"type": "paid", "cents": 5}, op_id="1")

    with python(*GUNICORN) as worker:
        wait_until(lambda: mailer.deliveries() or worker.poll())
        worker.terminate()

        assert worker.wait(WAIT_SECONDS) == 0
