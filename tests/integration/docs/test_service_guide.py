"""Run the programs of the guides to services, consumers and published values as real processes."""

import contextlib
import itertools
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator

import httpx
import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, write_files
from tests.support.threads import wait_until

WAIT_SECONDS = 60


@pytest.fixture(autouse=True)
def _files(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs/event-journal/consumers.md")


@contextlib.contextmanager
def python(*arguments: str, pass_fds: tuple[int, ...] = ()) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen([sys.executable, *arguments], pass_fds=pass_fds, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def serve(api: str = "feed:api") -> Iterator[tuple[subprocess.Popen[str], httpx.Client]]:
    # uvicorn closes an idle connection after 5 seconds, which can coincide with the request after a rebuild.
    headers = {"Connection": "close"}
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        python("-m", "uvicorn", api, "--fd", str(listener.fileno()), pass_fds=(listener.fileno(),)) as server,
        httpx.Client(
            base_url=f"http://127.0.0.1:{listener.getsockname()[1]}", headers=headers, timeout=WAIT_SECONDS
        ) as client,
    ):
        yield server, client


def post(client: httpx.Client, url: str) -> int:
    return int(client.post(url, headers={"Idempotency-Key": url}).json()["position"])


def read_message(lines: Iterator[str]) -> dict[str, str]:
    return dict(line.split(": ", 1) for line in itertools.takewhile(bool, lines))


def test_shop_reads_its_writes_after_a_kill_and_a_rebuild(capfd: pytest.CaptureFixture[str]) -> None:
    write_files(ROOT / "docs/event-journal/service.md")
    with serve("server:api") as (_, client):
        placed = post(client, "/orders/7?cents=5")

    with serve("server:api") as (server, client):
        assert post(client, "/orders/7?cents=5") == placed
        assert client.post("/orders/7?cents=5", headers={"Idempotency-Key": "other"}).status_code == 409
        assert client.get(f"/total?position={placed}").json() == {"cents": 5}
        subprocess.run([sys.executable, "-c", "import server; server.sales.rebuild()"], check=True)
        assert client.get(f"/total?position={placed}").json() == {"cents": 5}
        assert client.get(f"/total?position={placed + 10**6}").status_code == 409
        server.terminate()
        server.wait(WAIT_SECONDS)

    assert "Application shutdown complete" in capfd.readouterr().err


def test_shop_sends_mail_and_answers_503_while_its_read_model_fails() -> None:
    write_files(ROOT / "docs/event-journal/service.md")
    for name, old, new in [("server.py", "timeout=10", "timeout=0.01"), ("shop.py", "INTO sales", "INTO missing")]:
        source = pathlib.Path(name)
        source.write_text(source.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")

    with serve("server:api") as (_, client):
        position = post(client, "/orders/7?cents=5")

        assert client.get(f"/total?position={position}").status_code == 503
        wait_until(FakeProvider("mail.db").deliveries)


def test_feed_resumes_after_last_event_id_and_ends_on_sigterm(capfd: pytest.CaptureFixture[str]) -> None:
    with serve() as (server, client):
        post(client, "/accounts?name=ann&email=a&cents=5")
        post(client, "/accounts?name=bob&email=b")
        with client.stream("GET", "/accounts/bob/events") as response:
            opened = read_message(response.iter_lines())
        position = post(client, "/transfers?sender=ann&recipient=bob&cents=2")

        with client.stream("GET", "/accounts/bob/events", headers={"Last-Event-ID": opened["id"]}) as response:
            lines = response.iter_lines()
            assert read_message(lines) == {"id": str(position), "data": '{"type":"credited","cents":2}'}
            server.terminate()
            server.wait(WAIT_SECONDS)

    assert "Application shutdown complete" in capfd.readouterr().err


def test_feed_of_published_values_resumes_after_the_server_is_killed() -> None:
    write_files(ROOT / "docs/jobs/progress.md")
    with serve() as (_, client):
        assert client.post("/orders/a").json() == {"link": "https://pay.example/a"}
        with client.stream("GET", "/orders/a/status") as response:
            assert read_message(response.iter_lines()) == {"id": "1", "data": '"awaiting payment"'}

    with serve() as (_, client), client.stream("GET", "/orders/a/status", headers={"Last-Event-ID": "1"}) as response:
        client.post("/orders/a/payment")
        lines = response.iter_lines()
        assert read_message(lines) == {"id": "2", "data": '"paid"'}
        assert read_message(lines) == {"event": "end", "data": "completed"}


def test_rebuild_and_snapshot_remove_the_events_that_a_restore_lost() -> None:
    with serve() as (_, client), journal.open("bank.journal") as j:
        post(client, "/accounts?name=ann&email=a&cents=5")
        post(client, "/accounts?name=bob&email=b")
        j.backup("backup")
        lost = post(client, "/transfers?sender=ann&recipient=bob&cents=2")
        assert client.get(f"/richest?position={lost}").json() == {"ann": 3, "bob": 2}
    shutil.rmtree("bank.journal")
    journal.restore("backup", "bank.journal")

    with serve() as (_, client):
        position = post(client, "/transfers?sender=ann&recipient=bob&cents=1")
        subprocess.run([sys.executable, "rebuild.py"], check=True)
        assert client.get(f"/richest?position={position}").json() == {"ann": 4, "bob": 1}

        with client.stream("GET", "/accounts/bob/events", headers={"Last-Event-ID": str(lost)}) as response:
            snapshot = read_message(response.iter_lines())
        assert (snapshot["event"], snapshot["data"]) == ("snapshot", "1")
        position = post(client, "/transfers?sender=ann&recipient=bob&cents=3")
        with client.stream("GET", "/accounts/bob/events", headers={"Last-Event-ID": snapshot["id"]}) as response:
            assert read_message(response.iter_lines())["id"] == str(position)


def test_query_gets_503_while_the_read_model_is_behind() -> None:
    server = pathlib.Path("server.py")
    source = server.read_text(encoding="utf-8").replace("timeout=10", "timeout=0.01")
    server.write_text(f"{source}balances.apply = lambda events: 1 / 0\n", encoding="utf-8")

    with serve() as (_, client):
        position = post(client, "/accounts?name=ann&email=a")

        assert client.get(f"/richest?position={position}").status_code == 503


def test_read_model_refuses_a_page_that_was_read_before_a_rebuild() -> None:
    program = """
import journal, balances, events
view = balances.Balances("balances.db")
with journal.open(":memory:", **events.OPTIONS) as j:
    first, second = j.append_all("account:ann", [("1", events.Credited(1)), ("2", events.Credited(2))])
view.checkpoint()
view.apply([first])
view.checkpoint()
view.clear()
try:
    view.apply([second])
except RuntimeError:
    print(view.checkpoint(), view.richest())
"""

    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "0 {}\n"


def test_server_and_worker_end_if_a_consumer_raises(capfd: pytest.CaptureFixture[str]) -> None:
    with pathlib.Path("mail.py").open("a", encoding="utf-8") as source:
        source.write("receipts = None\n")

    with serve() as (server, _):
        assert server.wait(WAIT_SECONDS) == -signal.SIGTERM
    assert "TypeError: intents" in capfd.readouterr().err
    with python("worker.py") as worker:
        assert worker.wait(WAIT_SECONDS) == 1
    assert "TypeError: intents" in capfd.readouterr().err


def test_worker_finishes_its_running_effect_on_sigterm() -> None:
    with pathlib.Path("mail.py").open("a", encoding="utf-8") as source:
        source.write("mailer.seconds = 0.5\n")
    mailer = FakeProvider("mail.db")

    with journal.open("bank.journal") as j, python("worker.py") as worker:
        j.append("account:ann", {"type": "credited", "cents": 5}, op_id="1")
        wait_until(mailer.history)
        worker.terminate()

        assert worker.wait(WAIT_SECONDS) == 0
        assert [effect.phase for effect in j.effects()] == ["accepted"]
