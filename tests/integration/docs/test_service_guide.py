"""Run the programs of the guides to read models and published values as real processes."""

import pathlib
import shutil
import subprocess
import sys

import httpx
import pytest

from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, check_no_mistakes, write_files
from tests.integration.docs.processes import WAIT_SECONDS, read_message, serve
from tests.support.threads import wait_until


@pytest.fixture(autouse=True)
def _directory(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def post(client: httpx.Client, url: str) -> int:
    return int(client.post(url, headers={"Idempotency-Key": url}).json()["position"])


def test_shop_reads_its_writes_after_a_kill_and_a_rebuild(capfd: pytest.CaptureFixture[str]) -> None:
    write_files(ROOT / "docs/jobs/read-models.md")
    with serve("server:api") as (_, client):
        placed = post(client, "/orders/7?cents=5")

    with serve("server:api") as (server, client):
        assert post(client, "/orders/7?cents=5") == placed
        assert client.post("/orders/8?cents=0", headers={"Idempotency-Key": "other"}).status_code == 409
        assert client.get(f"/total?position={placed}").json() == {"cents": 5}
        subprocess.run([sys.executable, "-c", "import server; server.sales.rebuild()"], check=True)
        assert client.get(f"/total?position={placed}").json() == {"cents": 5}
        assert client.get(f"/total?position={placed + 10**6}").status_code == 409
        server.terminate()
        server.wait(WAIT_SECONDS)

    output = capfd.readouterr()
    check_no_mistakes(output.out + output.err)
    assert "Application shutdown complete" in output.err


def test_documented_test_of_a_read_model_passes() -> None:
    write_files(ROOT / "docs/jobs/read-models.md")
    write_files(ROOT / "docs/jobs/testing.md")

    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_sales.py"], check=True)


INVOICES = """
from journal import current_attempt
from journal.testing import FakeProvider

@app.effect
def mail() -> str:
    return FakeProvider("mail.db").deliver(current_attempt().key)

@app.reaction(Placed)
def invoice(event: Committed[Placed]) -> None:
    mail()
"""


def test_shop_sends_mail_and_answers_503_while_its_read_model_fails() -> None:
    write_files(ROOT / "docs/jobs/read-models.md")
    for name, old, new in [("server.py", "timeout=10", "timeout=0.01"), ("shop.py", "INTO sales", "INTO missing")]:
        source = pathlib.Path(name)
        source.write_text(source.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")
    with pathlib.Path("shop.py").open("a", encoding="utf-8") as shop:
        shop.write(INVOICES)

    with serve("server:api") as (_, client):
        position = post(client, "/orders/7?cents=5")

        assert client.get(f"/total?position={position}").status_code == 503
        wait_until(FakeProvider("mail.db").deliveries)


def test_feed_of_published_values_resumes_after_the_server_is_killed() -> None:
    shutil.copy(ROOT / "tests/integration/docs/published_feed.py", "feed.py")
    with serve("feed:api") as (_, client):
        assert client.post("/orders/a").json() == {"link": "https://pay.example/a"}
        with client.stream("GET", "/orders/a/status") as response:
            assert read_message(response.iter_lines()) == {"id": "1", "data": '"awaiting payment"'}

    with (
        serve("feed:api") as (_, client),
        client.stream("GET", "/orders/a/status", headers={"Last-Event-ID": "1"}) as response,
    ):
        client.post("/orders/a/payment")
        lines = response.iter_lines()
        assert read_message(lines) == {"id": "2", "data": '"paid"'}
        assert read_message(lines) == {"event": "end", "data": "completed"}
