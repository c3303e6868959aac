"""Run the servers of the guide to FastAPI and Flask."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
from fastapi.testclient import TestClient
from flask.testing import FlaskClient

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
        edit("server.py", "logging.basicConfig", "# logging.basicConfig")  # It would configure pytest's own process.
        Path("disk1").mkdir()
        journal.open(JOURNAL, create=True).close()
        yield


def test_slow_charge_does_not_delay_another_order() -> None:
    bank = import_module("payments").bank
    deliver = bank.deliver
    has_begun, answered = threading.Event(), threading.Event()

    def deliver_slowly(order: str) -> object:
        if order == "7":
            has_begun.set()
            answered.wait()
        return deliver(order)

    bank.deliver = deliver_slowly
    with TestClient(import_module("server").api) as client, ThreadPoolExecutor() as pool:
        slow = pool.submit(client.put, "/orders/7")
        try:
            assert has_begun.wait(WAIT_SECONDS)
            assert client.put("/orders/8").json()["status"] == "paid"
        finally:
            answered.set()
        assert slow.result().json()["status"] == "paid"

    assert bank.deliveries() == {"7": 1, "8": 1}


@pytest.fixture
def flask_client() -> Iterator[FlaskClient]:
    orders, app = import_module("payments").orders, import_module("web").app
    with journal.open(JOURNAL, state=orders.reducer, grace=0) as j, orders.consumer(j):
        app.extensions["journal"] = j
        yield app.test_client()


def test_customer_gets_the_receipt_although_the_mailer_is_down(flask_client: FlaskClient) -> None:
    payments = import_module("payments")
    payments.mailer.deliver = Mock(side_effect=journal.NotPerformed)

    response = flask_client.put("/orders/7")

    assert (response.status_code, response.json) == (200, {"status": "paid", "receipt": payments.bank.find("7")})


def test_declined_charge_is_reported(flask_client: FlaskClient) -> None:
    payments = import_module("payments")
    payments.bank.deliver = Mock(side_effect=payments.Declined)

    assert flask_client.put("/orders/7").status_code == 402


def test_order_is_pending_until_the_bank_is_back(flask_client: FlaskClient) -> None:
    bank = import_module("payments").bank
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(bank, "deliver", Mock(side_effect=journal.NotPerformed))
        assert flask_client.put("/orders/7").status_code == 202

    wait_until(lambda: flask_client.put("/orders/7").status_code == 200, is_expensive=True)
    assert bank.deliveries() == {"7": 1}


@pytest.mark.parametrize("has_own_context, rows", [(True, ["7"]), (False, [])])
def test_row_survives_the_rollback_of_another_worker_only_in_its_own_context(
    has_own_context: bool, rows: list[str]
) -> None:
    if not has_own_context:
        edit("sales.py", "with app.app_context():", "if True:")
    sales, declined = import_module("sales"), import_module("payments").Declined
    orders = journal.Saga("order", int, [sales.book], permanent=declined)
    session, commit = sales.db.session, sales.db.session.commit
    has_row, has_rolled_back = threading.Event(), threading.Event()

    def commit_first_order_after_the_second_has_failed() -> None:
        if has_row.is_set():
            session.rollback()
            has_rolled_back.set()
            raise declined
        has_row.set()
        assert has_rolled_back.wait(WAIT_SECONDS)
        commit()

    session.commit = commit_first_order_after_the_second_has_failed
    with sales.app.app_context(), contextlib.ExitStack() as cleanup:
        cleanup.callback(sales.db.engine.dispose)
        cleanup.callback(session.remove)
        sales.db.create_all()
        with journal.open(JOURNAL, state=orders.reducer) as j, orders.consumer(j):
            orders.start(j, "7", 900)
            assert has_row.wait(WAIT_SECONDS)
            orders.start(j, "8", 900)
            wait_until(lambda: [orders.get(j, order).status for order in "78"] == ["done", "undone"])

        assert [sale.order for sale in session.query(sales.Sale)] == rows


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
    orders = import_module("payments").orders
    terminate_during_delivery("payments.py", "bank")

    with journal.open(JOURNAL, state=orders.reducer) as j, gunicorn() as client:
        client.get("/")  # Wait for the worker, which only handles SIGTERM once it has started.
        orders.start(j, "7", 900)
        charge, *_ = wait_until(lambda: list(j.effects(phase="accepted")), is_expensive=True)

    assert (charge.attempts, charge.via) == (1, "run")


@needs_signals
def test_worker_whose_consumer_has_ended_is_replaced() -> None:
    extend("web.py", "import os\napp.get('/pid')(lambda: str(os.getpid()))\n")

    with journal.open(JOURNAL) as j, gunicorn() as client:
        only_worker = client.get("/pid").text
        delete_running_cursor(j, "order")
        wait_until(lambda: client.get("/pid").text != only_worker, is_expensive=True)
        client.put("/orders/7")

        assert wait_until(FakeProvider("bank.db").deliveries, is_expensive=True) == {"7": 1}
