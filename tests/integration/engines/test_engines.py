"""Run the guide to Celery, Temporal and DBOS against their real workers and servers."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from unittest.mock import Mock

import pytest

import journal
from journal.testing import FakeProvider
from tests.integration.docs.listings import die_after_first_delivery, extend, listings
from tests.integration.docs.pages import edit
from tests.support.platforms import needs_signals
from tests.support.postgres import free_port
from tests.support.programs import redis_server, temporal

pytestmark = needs_signals

CHARGE = ("charge", "7")
CELERY = pytest.param("celery", marks=pytest.mark.needs("redis"))
TEMPORAL = pytest.param("temporal", marks=pytest.mark.needs("temporal"))

CELERY_WORKER = """
celery.conf.worker_lost_wait = 1
celery.conf.worker_proc_alive_timeout = 120  # A busy machine must not look like a failed fork.

def work():
    celery.worker_main(["--quiet", "worker", "--concurrency=2", "--without-mingle", "--without-gossip"])
"""
NOTE_ATTEMPTS = """
def charge(order, charge=charge):
    with open("attempts", "a") as attempts:
        print(order, file=attempts)
    return charge(order)
"""
INVOICES = """
import os, signal
from celery import Celery
from journal import Intent
from journal.testing import FakeProvider

celery = Celery("invoices")
mailer = FakeProvider("mail.db", proves_absence=True)

@celery.task
def render(order):
    if order == "order-0" and not os.path.exists("killed"):
        open("killed", "w").close()
        os.kill(os.getpid(), signal.SIGKILL)
    return f"{order}.pdf"

def invoices(event):
    pdf = render.delay(event.stream).get(timeout=60)
    yield Intent(event.effect_key("invoice"), run=lambda: mailer.deliver(pdf), reconcile=lambda: mailer.find(pdf))
"""
CONSUME_INVOICES = """
import journal
from invoices import invoices

with journal.open("shop.journal", create=True) as j:
    with j.consumer("invoices", intents=invoices, start="beginning", concurrency=4) as done:
        done.result()
"""


@contextlib.contextmanager
def running(*command: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, start_new_session=True) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # Celery's own shutdown can hang after it has lost a worker.


def run_until(process: subprocess.Popen[bytes], condition: Callable[[], object]) -> None:
    """Wait for a condition, and fail if the process ends without it. Only the test's own timeout applies."""
    while not condition():
        assert process.returncode is None
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(0.5)


def succeeds(*command: str) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.fixture(autouse=True)
def j(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[journal.Journal]:
    monkeypatch.setenv("SHOP_JOURNAL", "shop.journal")
    with listings("integrations/engines.md", tmp_path), journal.open("shop.journal", create=True) as opened:
        yield opened


@pytest.fixture
def broker(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    port = str(free_port())
    for variable in ("CELERY_BROKER_URL", "CELERY_RESULT_BACKEND"):
        monkeypatch.setenv(variable, f"redis://127.0.0.1:{port}")
    with running(redis_server(), "--bind", "127.0.0.1", "--port", port, "--save", "") as server:
        run_until(server, lambda: succeeds("redis-cli", "-p", port, "ping"))
        yield


@pytest.fixture(scope="module")
def temporal_address() -> Iterator[str]:
    port = str(free_port())
    address = f"127.0.0.1:{port}"
    describe = [temporal(), "operator", "namespace", "describe", "--namespace", "default", "--address", address]
    with running(temporal(), "server", "start-dev", "--headless", "--ip", "127.0.0.1", "--port", port) as server:
        run_until(server, lambda: succeeds(*describe))
        yield address


@pytest.fixture
def command(engine: str, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Start the engine's server, and return the command that submits order 7 and works on it."""
    if engine == "celery":
        request.getfixturevalue("broker")
        extend("with_celery.py", CELERY_WORKER)
        return [sys.executable, "-c", "from with_celery import *; fulfil.delay('7'); work()"]
    if engine == "temporal":
        monkeypatch.setenv("TEMPORAL_ADDRESS", request.getfixturevalue("temporal_address"))
        edit("with_temporal.py", "seconds=60", "seconds=6")  # Temporal notices a kill only through this timeout.
        # The tests share the server, and must not continue each other's workflows.
        edit("with_temporal.py", '"shop"', repr(request.node.name))
        edit("with_temporal.py", "fulfil-", request.node.name)
    return [sys.executable, f"with_{engine}.py", "7"]


def deliveries(provider: str) -> dict[journal.Key, int]:
    return FakeProvider(f"{provider}.db").deliveries()


def make_charge_uncertain(j: journal.Journal) -> None:
    with pytest.raises(journal.EffectUnresolvedError):
        j.effect(CHARGE, run=Mock(side_effect=TimeoutError))
    assert isinstance(j.effect(CHARGE, run=Mock()), journal.Uncertain)


@pytest.mark.needs("redis")
@pytest.mark.parametrize("engine", ["celery"])
def test_celery_charges_once_after_a_kill(
    command: list[str], new_journal_location: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    location = new_journal_location()
    journal.open(location, create=True).close()
    monkeypatch.setenv("SHOP_JOURNAL", location)
    die_after_first_delivery("providers.py")

    with running(*command) as worker:
        run_until(worker, lambda: deliveries("courier"))

    assert Path("killed").exists()
    assert deliveries("bank") == {"7": 1}


@pytest.mark.parametrize("engine", ["dbos", TEMPORAL])
def test_workflow_charges_once_and_ships_after_a_kill_and_a_new_release(engine: str, command: list[str]) -> None:
    die_after_first_delivery("providers.py")

    assert subprocess.call(command) == -signal.SIGKILL
    edit(f"with_{engine}.py", '"shipped"', '"on its way"')
    assert "on its way" in subprocess.check_output(command, text=True)

    assert deliveries("bank") == deliveries("courier") == {"7": 1}


@pytest.mark.parametrize("engine", [CELERY, "dbos", TEMPORAL])
def test_uncertain_charge_is_retried_and_ships_only_once_resolved(j: journal.Journal, command: list[str]) -> None:
    make_charge_uncertain(j)
    extend("shop.py", NOTE_ATTEMPTS)
    attempts = Path("attempts")
    attempts.touch()

    with running(*command) as worker:
        run_until(worker, lambda: len(attempts.read_text().split()) >= 2 or deliveries("courier"))
        assert deliveries("courier") == {}

        [charge] = j.effects()
        j.admin.resolve(
            CHARGE, journal.Accepted("ch_1"), expected_position=charge.position, actor="ann", reason="the bank has it"
        )
        run_until(worker, lambda: deliveries("courier"))

    assert deliveries("bank") == {}


@pytest.mark.parametrize("engine", ["dbos", TEMPORAL])
def test_workflow_without_result_ships_an_unpaid_order(j: journal.Journal, command: list[str]) -> None:
    make_charge_uncertain(j)
    edit("shop.py", "j.result(key)", "pass")

    subprocess.check_call(command)

    assert (deliveries("bank"), deliveries("courier")) == ({}, {"7": 1})


def test_only_a_permanent_failure_counts_as_declined(j: journal.Journal, monkeypatch: pytest.MonkeyPatch) -> None:
    shop = import_module("shop")
    monkeypatch.setattr(shop, "get_journal", lambda: j)
    shop.bank.deliver = Mock(side_effect=[journal.NotPerformed("no connection"), shop.Declined])

    with pytest.raises(journal.EffectUnresolvedError):
        shop.charge("7")

    assert [shop.charge("7"), shop.charge("7")] == [False, False]


@pytest.mark.needs("redis")
def test_consumer_sends_each_invoice_once_although_a_celery_worker_is_killed(j: journal.Journal, broker: None) -> None:
    Path("invoices.py").write_text(INVOICES + CELERY_WORKER, encoding="utf-8")
    events = [j.append(f"order-{number}", "paid", op_id="paid") for number in range(12)]

    with (
        running(sys.executable, "-c", "import invoices; invoices.work()"),
        running(sys.executable, "-c", CONSUME_INVOICES) as consumer,
    ):
        run_until(consumer, lambda: j.cursor("invoices") >= events[-1].position)

    assert Path("killed").exists()
    assert deliveries("mail") == {f"{event.stream}.pdf": 1 for event in events}


def test_consumers_divided_by_hash_lose_events_when_their_number_changes(j: journal.Journal) -> None:
    mailer = FakeProvider()

    def share(index: int, count: int, event: journal.Committed) -> Iterator[journal.Intent]:
        if int(event.stream) % count == index:
            send = partial(mailer.deliver, event.stream)
            # Sharing lets a consumer reuse the mails that another one has sent.
            yield journal.Intent(event.effect_key("mail"), send, idempotent=False, shared=True)

    for stream in "012345":
        j.append(stream, "paid", op_id="paid")
    j.recover("share-0", intents=partial(share, 0, 2))  # The other consumer is behind when a third is added.

    for index in range(3):
        assert not j.recover(f"share-{index}", intents=partial(share, index, 3), start="beginning").stopped

    assert set(mailer.deliveries()) == set("01245")
