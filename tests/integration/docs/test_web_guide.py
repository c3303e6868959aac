"""Run the servers of the guide to FastAPI and Flask."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
from fastapi.testclient import TestClient

import journal
from journal.testing import FakeProvider
from tests.integration.docs.listings import extend, listings, terminate_during_delivery
from tests.integration.docs.pages import edit
from tests.integration.docs.processes import WAIT_SECONDS, python
from tests.support.cursors import delete_running_cursor
from tests.support.platforms import needs_signals
from tests.support.threads import wait_until

JOURNAL = "disk1/shop.journal"


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    with listings("integrations/web.md", tmp_path):
        edit("startup.py", "logging.basicConfig", "# logging.basicConfig")  # It would configure pytest's own process.
        edit("server.py", "timeout=5", "timeout=0.1")
        Path("disk1").mkdir()
        journal.open(JOURNAL, create=True).close()
        yield


def final_answer(client: TestClient, path: str) -> object:
    wait_until(lambda: client.put(path).json() != "pending")
    return client.put(path).json()


def test_slow_charge_is_pending_and_does_not_delay_another_order() -> None:
    bank = import_module("payments").bank
    deliver = bank.deliver
    answered = threading.Event()

    def deliver_slowly(order: str) -> object:
        if order == "order-7":
            answered.wait()
        return deliver(order)

    bank.deliver = deliver_slowly
    with TestClient(import_module("server").api) as client:
        try:
            assert client.put("/orders/7").status_code == 202
            assert final_answer(client, "/orders/8") == "paid"
        finally:
            answered.set()
        assert final_answer(client, "/orders/7") == "paid"

    assert bank.deliveries() == {"order-7": 1, "order-8": 1}


def test_declined_charge_is_reported_and_final() -> None:
    payments = import_module("payments")
    payments.bank.deliver = Mock(side_effect=payments.Declined)

    with TestClient(import_module("server").api) as client:
        assert final_answer(client, "/orders/7") == "declined"

    with journal.open(JOURNAL) as j:
        assert [charge.reason for charge in j.effects()] == ["handled"]


def test_parked_charge_is_not_reported_as_paid() -> None:
    payments = import_module("payments")
    payments.bank.fail_next(journal.NotPerformed)
    with journal.open(JOURNAL) as j:
        event = j.append("order-7", "placed", op_id="placed")
        j.recover("payments", intents=payments.payments)
        j.admin.park_event("payments", event.position, actor="ann", reason="the bank is down")
        assert not j.recover("payments", intents=payments.payments).stopped

    with TestClient(import_module("server").api) as client:
        assert client.put("/orders/7").json() == "pending"


@contextlib.contextmanager
def gunicorn() -> Iterator[httpx.Client]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        options = ["--bind", f"fd://{listener.fileno()}", "--no-control-socket", "--preload", "--timeout=0"]
        with (
            python("-m", "gunicorn", "web:app", *options, pass_fds=(listener.fileno(),)) as server,
            httpx.Client(base_url=url, timeout=WAIT_SECONDS) as client,
        ):
            try:
                yield client
            finally:
                server.terminate()
                server.wait(WAIT_SECONDS)


@needs_signals
def test_worker_finishes_its_running_effect_on_sigterm() -> None:
    terminate_during_delivery("payments.py", "bank")

    with journal.open(JOURNAL) as j, gunicorn() as client:
        assert client.put("/orders/7").status_code == 202
        [charge] = wait_until(lambda: list(j.effects(phase="accepted")), is_expensive=True)

    assert (charge.attempts, charge.via) == (1, "run")


@needs_signals
def test_worker_whose_consumer_has_ended_is_replaced() -> None:
    extend("web.py", "import os\napp.get('/pid')(lambda: str(os.getpid()))\n")

    with journal.open(JOURNAL) as j, gunicorn() as client:
        only_worker = client.get("/pid").text
        delete_running_cursor(j, "payments")
        wait_until(lambda: client.get("/pid").text != only_worker, is_expensive=True)
        client.put("/orders/7")

        assert wait_until(FakeProvider("bank.db").deliveries, is_expensive=True) == {"order-7": 1}
