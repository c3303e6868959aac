"""Worker processes, SIGKILL, fork and gevent."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import journal
from journal import (
    App,
)
from tests.support.apps import by_order
from tests.support.cli import run
from tests.support.threads import TIMEOUT_SECONDS

SHOP = """
import os, time
from journal import App, NotPerformed, Retry

app = App({location!r}, grace=0)

@app.effect(retry=Retry(attempts=100))
def charge(order: int) -> None:
    time.sleep(0.02)
    with open("charges", "a") as file:
        file.write(f"{{order}} ")
    time.sleep(0.02)

@charge.reconcile
def find(order):
    with open("charges") as file:
        if str(order) not in file.read().split():
            raise NotPerformed
    return "found"

@app.handler(retry=Retry(attempts=3))
def fulfil(order: int) -> None:
    if order < 0:
        os._exit(9)
    charge(order)
"""

Start = Callable[..., subprocess.Popen[bytes]]


@pytest.fixture
def python(path: Path, tmp_path: Path) -> Iterator[Start]:
    (tmp_path / "shop.py").write_text(SHOP.format(location=str(path)))
    (tmp_path / "charges").touch()
    environment = {**os.environ, "PYTHONPATH": str(Path(journal.__file__).parents[1])}
    with contextlib.ExitStack() as stack:

        def start(*arguments: str) -> subprocess.Popen[bytes]:
            process = subprocess.Popen(
                [sys.executable, *arguments], cwd=tmp_path, env=environment, stdout=subprocess.PIPE
            )
            stack.callback(stack.enter_context(process).kill)
            return process

        yield start


def charges(directory: Path) -> list[int]:
    return sorted(map(int, (directory / "charges").read_text().split()))


@pytest.mark.slow
def test_killed_workers_neither_repeat_nor_lose_an_effect(app: App, python: Start, tmp_path: Path) -> None:
    def start_worker() -> subprocess.Popen[bytes]:
        process = python("-m", "journal", "worker", "shop:app")
        assert process.stdout
        assert b"shop:app" in process.stdout.readline()
        return process

    handler, survivor = app.handler(name="fulfil")(by_order), start_worker()
    for first in range(0, 120, 40):
        victim = start_worker()
        app.journal.append_all("fulfil", [(str(number), number) for number in range(first, first + 40)])
        handler.job(str(first + 10)).result(TIMEOUT_SECONDS)
        victim.kill()
    for number in range(120):
        handler.job(str(number)).result(TIMEOUT_SECONDS)
    survivor.terminate()
    assert survivor.wait(TIMEOUT_SECONDS) == (1 if os.name == "nt" else 0)
    assert (charges(tmp_path), list(app.journal.verify())) == (list(range(120)), [])


@pytest.mark.slow
def test_job_that_kills_its_process_is_parked_and_the_others_finish(app: App, python: Start, tmp_path: Path) -> None:
    handler = app.handler(name="fulfil")(by_order)
    jobs = [handler.submit(number, id=str(number)) for number in (1, -1, 2)]
    exits = [python("-c", "import shop; shop.app.recover()").wait(TIMEOUT_SECONDS) for _ in range(7)]
    assert (exits, charges(tmp_path)) == ([9] * 6 + [0], [1, 2])
    assert [job.info().status for job in jobs] == ["completed", "parked", "completed"]


FORK = """
from shop import *
with app.worker():
    fulfil.submit(0, id="0").result(30)
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0
    else:
        fulfil.submit(1, id="1").result(30)
"""
GEVENT = """
from gevent import monkey, pool; monkey.patch_all()
from shop import *
with app.worker():
    pool.Group().map(lambda number: fulfil.submit(number, id=str(number)).result(30), range(2))
app.close()
"""


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["gevent", "fork"] if hasattr(os, "fork") else ["gevent"])
def test_app_works_under(python: Start, tmp_path: Path, runtime: str) -> None:
    assert python("-c", FORK if runtime == "fork" else GEVENT).wait(TIMEOUT_SECONDS) == 0
    assert charges(tmp_path) == [0, 1]


@pytest.mark.parametrize("target,text", [("shop", "MODULE:APP"), ("absent:app", "cannot import"), ("os:sep", "no App")])
def test_worker_command_rejects_a_bad_target(target: str, text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", sys.path[:])
    result = run("worker", target)
    assert (result.exit_code, text in result.output) == (2, True)
