"""Run the sender of the guide to webhooks as a process, against real HTTP servers."""

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

import journal
from tests.integration.docs.pages import ROOT, Block, check_output, read_blocks, read_commands, write_files
from tests.integration.docs.processes import WAIT_SECONDS, python
from tests.support.threads import wait_until

PAGE = ROOT / "docs/guides/webhooks.md"
CREATE_AND_PUBLISH, DELETE_AND_RESTORE = [block for block in read_blocks(PAGE) if block.language == "console"]


class Endpoints(ThreadingHTTPServer):
    """Has a path for each tenant. Bob's endpoint is unavailable at first."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Receiver)
        self.statuses = {"ann": HTTPStatus.OK, "bob": HTTPStatus.SERVICE_UNAVAILABLE, "cy": HTTPStatus.OK}
        self.keys: dict[str, list[str]] = {tenant: [] for tenant in self.statuses}
        self.accepted: list[tuple[str, str]] = []

    def register(self, *tenants: str) -> None:
        urls = {tenant: f"http://127.0.0.1:{self.server_port}/{tenant}" for tenant in tenants}
        draft = Path("tenants.new")
        draft.write_text(json.dumps(urls), encoding="utf-8")
        draft.replace("tenants.json")


class Receiver(BaseHTTPRequestHandler):
    server: Endpoints

    def do_POST(self) -> None:
        tenant = self.path.removeprefix("/")
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.statuses[tenant]
        self.server.keys[tenant].append(self.headers["Idempotency-Key"])
        if status == HTTPStatus.OK:
            self.server.accepted.append((tenant, body["shipped"]))
        if status == HTTPStatus.PROCESSING:  # The answer never ends, but no read of it times out.
            with contextlib.suppress(ConnectionError):
                while self.wfile.write(b"H"):
                    time.sleep(0.02)
            return
        self.send_response(status)
        self.end_headers()


def run_commands(block: Block) -> None:
    for command, expected in read_commands(block):
        output = subprocess.check_output(["bash", "-c", command], stderr=subprocess.STDOUT, text=True)
        check_output(block, expected, output)


def edit(name: str, old: str, new: str) -> None:
    source = Path(name).read_text(encoding="utf-8")
    assert old in source
    Path(name).write_text(source.replace(old, new), encoding="utf-8")


def publish(tenant: str, order: str) -> None:
    subprocess.run([sys.executable, "publish.py", tenant, order], check=True)


def stop(sender: subprocess.Popen[str]) -> None:
    sender.terminate()
    assert sender.wait(WAIT_SECONDS) == 0


@pytest.fixture
def endpoints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Endpoints]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    write_files(PAGE)
    edit("sender.py", "maximum=300", "initial=0.02, maximum=0.02")
    run_commands(CREATE_AND_PUBLISH)
    with Endpoints() as server:
        server.register("ann", "bob")
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_dead_endpoint_stops_no_other_and_its_webhooks_survive_a_deleted_journal(endpoints: Endpoints) -> None:
    with python("sender.py") as sender:
        wait_until(lambda: endpoints.accepted)
        wait_until(lambda: len(endpoints.keys["bob"]) > journal.Retry().attempts)
        publish("bob", "order-3")
        # The exit status is 0, because no operator is needed.
        status = subprocess.check_output(["journal", "status", "hooks.journal"], text=True)
        stop(sender)
    assert "503" in status
    assert endpoints.accepted == [("ann", "order-2")]

    run_commands(DELETE_AND_RESTORE)
    endpoints.statuses["bob"] = HTTPStatus.OK
    with python("sender.py") as sender:
        wait_until(lambda: ("bob", "order-3") in endpoints.accepted)
        stop(sender)

    assert endpoints.accepted == [("ann", "order-2"), ("bob", "order-1"), ("bob", "order-3")]
    assert len(set(endpoints.keys["bob"])) == 2


def test_endless_answer_is_retried_and_does_not_hold_up_the_shutdown(endpoints: Endpoints) -> None:
    endpoints.statuses["bob"] = HTTPStatus.PROCESSING
    edit("deliveries.py", "timeout(10)", "timeout(0.5)")

    with python("sender.py") as sender:
        wait_until(lambda: len(endpoints.keys["bob"]) > 1)
        stop(sender)


def test_sender_exits_if_a_consumer_ends(endpoints: Endpoints) -> None:
    with python("sender.py") as sender, journal.open("hooks.journal") as j:
        wait_until(lambda: endpoints.accepted)
        j.delete_cursor("deliver/ann")

        assert sender.wait(WAIT_SECONDS) == 1
    assert "consumer_ended" in Path("sender.log").read_text(encoding="utf-8")


def test_expired_webhook_is_forgotten_and_a_tenant_can_join_afterwards(endpoints: Endpoints) -> None:
    with python("sender.py") as sender:
        wait_until(lambda: endpoints.accepted and endpoints.keys["bob"])
        stop(sender)
    # Shorten the periods. Only Bob's webhook expires, so that Cy's cannot on a slow machine.
    edit("deliveries.py", "event.at / 1e9)", "event.at / 1e9, days=3 if url.endswith('bob') else 0)")
    edit("sender.py", "days=7", "milliseconds=1")
    edit("sender.py", "= 3600", "= 0")

    with python("sender.py") as sender, journal.open("hooks.journal") as j:
        wait_until(lambda: j.floor("hooks/ann") and j.floor("hooks/bob"))
        assert list(j.effects()) == []

        publish("cy", "order-3")
        endpoints.register("ann", "bob", "cy")
        wait_until(lambda: j.floor("hooks/cy"))
        stop(sender)

    assert endpoints.accepted == [("ann", "order-2"), ("cy", "order-3")]
