"""The examples of docs/jobs/agents.md, with a SIGKILL right after the first mail or refund."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from journal.testing import FakeProvider
from tests.integration.docs.pages import ROOT, write_files
from tests.support.platforms import needs_signals
from tests.support.postgres import free_port
from tests.support.programs import temporal

pytestmark = [needs_signals, pytest.mark.parametrize("has_effect, deliveries", [(False, 2), (True, 1)])]

FATAL_PROVIDER = """
import os, pathlib, signal

deliver = {provider}.deliver

def deliver_and_die(key):
    receipt = deliver(key)
    if not os.path.exists("killed"):
        pathlib.Path("killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    return receipt

{provider}.deliver = deliver_and_die
"""
FATAL_MAILER = FATAL_PROVIDER.format(provider="mailer")
WITHOUT_EFFECT = "send_receipt = send_receipt.__wrapped__\n"
CELERY_SETTINGS = """
import pathlib
from celery.signals import task_success

celery.conf.broker_url = "filesystem://"
celery.conf.broker_transport_options = dict.fromkeys(["data_folder_in", "data_folder_out", "control_folder"], "queue")
celery.conf.worker_lost_wait = 1
task_success.connect(lambda **_: pathlib.Path("done").touch(), weak=False)

if __name__ == "__main__":
    confirm.delay(7)
    celery.worker_main(["--quiet", "worker", "--concurrency", "1"])
"""


@pytest.fixture(autouse=True)
def example(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_effect: bool) -> None:
    monkeypatch.chdir(tmp_path)
    write_files(ROOT / "docs" / "jobs" / "agents.md")
    extend("mail.py", FATAL_MAILER if has_effect else FATAL_MAILER + WITHOUT_EFFECT)


def extend(name: str, text: str) -> None:
    Path(name).write_text(Path(name).read_text() + text)


def count_mails() -> int:
    return FakeProvider("mail.db").deliveries()["receipt-7"]


@contextlib.contextmanager
def running(command: list[str], until: Callable[[], bool]) -> Iterator[None]:
    """Start a process, and enter the block once a condition holds."""
    with (
        Path("output").open("w") as output,
        subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True) as process,
    ):
        try:
            deadline = time.monotonic() + 120
            while not until():
                assert process.poll() is None, Path("output").read_text()
                assert time.monotonic() < deadline, Path("output").read_text()
                time.sleep(0.1)
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # Celery's own shutdown can hang after it has lost a worker.


def run_until_killed_and_again(script: str) -> None:
    for status in (-9, 0):
        done = subprocess.run([sys.executable, script], capture_output=True, text=True, timeout=120, check=False)
        assert done.returncode == status, done.stderr


def test_pydantic_ai(has_effect: bool, deliveries: int) -> None:
    script = Path("with_pydantic_ai.py")
    fatal_bank = FATAL_PROVIDER.format(provider="bank")
    source = script.read_text().replace("agent = ", f"{fatal_bank}agent = ")
    if not has_effect:
        source = source.replace("[refund]", "[refund.__wrapped__]")
        source = source.replace("range(2)", "range(1)")  # Only the kill is to cause a duplicate.
    script.write_text(source)

    run_until_killed_and_again(script.name)

    assert FakeProvider("bank.db").deliveries() == {"refund-0": deliveries}


def test_celery(deliveries: int) -> None:
    Path("queue").mkdir()
    extend("with_celery.py", CELERY_SETTINGS)
    with running([sys.executable, "with_celery.py"], until=Path("done").exists):
        assert Path("killed").exists()
    assert count_mails() == deliveries


def test_dbos(deliveries: int) -> None:
    run_until_killed_and_again("with_dbos.py")
    assert count_mails() == deliveries


@pytest.mark.slow(nightly=True)
@pytest.mark.needs("temporal")
def test_temporal(deliveries: int, monkeypatch: pytest.MonkeyPatch) -> None:
    port = free_port()
    monkeypatch.setenv("TEMPORAL_ADDRESS", f"127.0.0.1:{port}")
    script = Path("with_temporal.py")  # Temporal notices the kill only through this timeout.
    script.write_text(script.read_text().replace("timedelta(seconds=60)", "timedelta(seconds=6)"))

    def is_ready() -> bool:
        command = [temporal(), "operator", "namespace", "describe", "--namespace", "default"]
        return "Temporal Server" in Path("output").read_text() and not subprocess.call(
            command, stdout=subprocess.DEVNULL
        )

    with running([temporal(), "server", "start-dev", "--headless", "--port", str(port)], until=is_ready):
        run_until_killed_and_again("with_temporal.py")
    assert count_mails() == deliveries
