"""A worker's process ends although a job is waiting for a thread."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal.admin import Admin
from tests.conftest import ROOT
from tests.support.platforms import needs_signals
from tests.support.threads import TIMEOUT_SECONDS, wait_until

pytestmark = needs_signals

SHOP = """
import asyncio, atexit, os, threading
from concurrent.futures import ThreadPoolExecutor
from journal import App
from journal.contrib.django import get_app

app = get_app() if "DJANGO_SETTINGS_MODULE" in os.environ else App("shop.journal")
own_executor, is_running = ThreadPoolExecutor(), threading.Event()
atexit.register(print, "exit handlers ran")

def hang():
    os.write(1, b"hanging\\n")
    is_running.set()
    threading.Event().wait()

@app.step
async def fetch():
    await {call}

@app.handler
async def report(day: int):
    await fetch()

report.submit(1, id="1")
"""
SETTINGS = 'INSTALLED_APPS, JOURNAL = ["journal.contrib.django"], {"LOCATION": "shop.journal"}'
TO_THREAD = "asyncio.to_thread(hang)"
OWN_EXECUTOR = "asyncio.get_running_loop().run_in_executor(own_executor, hang)"

COMMAND = ["-m", "journal", "worker", "shop:app"]
DJANGO = """
import os, sys, django
from django.core.management import execute_from_command_line
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.setup()
import shop
execute_from_command_line(["manage.py", "journal_worker", *sys.argv[1:]])
"""
SCRIPT = """
from shop import app, is_running
with app.worker(shutdown_timeout=0):
    is_running.wait()
"""
each_command = pytest.mark.parametrize("command", [COMMAND, ["-c", DJANGO]], ids=["journal", "django"])


@contextlib.contextmanager
def hanging_worker(directory: Path, call: str, *arguments: str, setup: str = "") -> Iterator[subprocess.Popen[str]]:
    (directory / "shop.py").write_text(setup + SHOP.format(call=call))
    (directory / "settings.py").write_text(SETTINGS)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    environment.pop("DJANGO_SETTINGS_MODULE", None)
    with subprocess.Popen(
        [sys.executable, *arguments], cwd=directory, env=environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout
            assert any("hanging" in line for line in process.stdout)
            yield process
        finally:
            process.kill()


def test_script_exits_normally_after_its_worker(tmp_path: Path) -> None:
    with hanging_worker(tmp_path, TO_THREAD, "-c", SCRIPT) as process:
        assert process.wait(TIMEOUT_SECONDS) == 0


@each_command
def test_command_exits_normally_while_a_step_is_in_to_thread(tmp_path: Path, command: list[str]) -> None:
    with hanging_worker(tmp_path, TO_THREAD, *command, "--shutdown-timeout", "0") as process:
        process.terminate()

        assert "exit handlers ran" in process.communicate(timeout=TIMEOUT_SECONDS)[0]
        assert process.returncode == 0


@each_command
def test_command_exits_while_a_step_is_in_the_applications_executor(tmp_path: Path, command: list[str]) -> None:
    with hanging_worker(tmp_path, OWN_EXECUTOR, *command, "--shutdown-timeout", "0") as process:
        process.terminate()

        assert process.wait(TIMEOUT_SECONDS) == 0


@each_command
def test_second_signal_of_another_kind_ends_the_command(tmp_path: Path, command: list[str]) -> None:
    with hanging_worker(tmp_path, OWN_EXECUTOR, *command, "--shutdown-timeout", "3600") as process:
        wait_until(lambda: has_worker(tmp_path))
        process.send_signal(signal.SIGINT)
        wait_until(lambda: not has_worker(tmp_path))
        process.terminate()

        assert process.wait(TIMEOUT_SECONDS) == -signal.SIGTERM


@each_command
@pytest.mark.parametrize(
    "setup, lines",
    [("", 1), ("basicConfig(level='INFO')", 1), ("basicConfig()", 0), ("getLogger('journal').setLevel('WARNING')", 0)],
)
def test_command_logs_info_events_unless_logging_is_configured(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], command: list[str], setup: str, lines: int
) -> None:
    with hanging_worker(tmp_path, TO_THREAD, *command, setup=f"from logging import basicConfig, getLogger; {setup}"):
        output = capfd.readouterr().err
        assert output.count("job_started") == lines
        assert ("drops INFO lines" in output) == (lines == 0)


def has_worker(directory: Path) -> bool:
    with journal.open(directory / "shop.journal", readonly=True) as j:
        return bool(Admin(j).status().workers)
