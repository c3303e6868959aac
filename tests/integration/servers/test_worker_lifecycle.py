"""Workers that open and close the journal in the hooks that the deployment page names."""

import os
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

import journal
from tests.support.postgres import Cluster
from tests.support.threads import wait_until

from .support import Provider, Server

pytestmark = pytest.mark.not_on("win32", reason="these servers fork")

SERVICE = """
import contextlib, os, urllib.request
import journal
from tests.support.lines import append_line

resources = contextlib.ExitStack()

def note(event_type):
    append_line(os.environ["PAYMENTS_EVENTS"], {"type": event_type, "pid": os.getpid()})

def send():
    urllib.request.urlopen(os.environ["PAYMENTS_PROVIDER"] + "/deliveries/mail", b"").close()

def start(*_, **__):
    j = resources.enter_context(journal.open(os.environ["PAYMENTS_JOURNAL"]))
    mails = lambda event: [journal.Intent(event.effect_key("mail"), run=send)]
    resources.enter_context(j.consumer("mail", intents=mails, start="beginning"))

def stop(*_, **__):
    note("closing")
    resources.close()
"""

CELERY_APP = """
from celery import Celery, signals
from service import note, start, stop

celery = Celery(broker="memory://")
celery.conf.worker_proc_alive_timeout = 120  # A busy machine must not look like a failed fork.
signals.worker_process_init.connect(start)
signals.worker_process_shutdown.connect(stop)
signals.worker_ready.connect(lambda **_: note("ready"), weak=False)
"""

GUNICORN_APP = """
import os
import psycopg
import journal
from service import note, resources

def connect():
    note("connecting")
    return psycopg.connect(os.environ["DATABASE_URL"])

def post_worker_init(worker):
    resources.enter_context(journal.open("postgresql://", connect=connect, create=True))
    note("opened")

def worker_exit(server, worker):
    resources.close()

def app(environ, start_response):
    start_response("200 OK", [])
    return []
"""


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> None:
    for name, text in {"service.py": SERVICE, "tasks.py": CELERY_APP, "web.py": GUNICORN_APP}.items():
        (tmp_path / name).write_text(text, encoding="utf-8")


def test_celery_finishes_a_running_effect_on_sigterm(server: Server, provider: Provider) -> None:
    provider.hold("mail")
    with journal.open(server.journal, create=True) as j:
        options = ["--concurrency=1", "--without-mingle", "--without-gossip"]
        server.launch(sys.executable, "-m", "celery", "--app=tasks", "worker", *options)
        wait_until(lambda: server.events("ready"))
        j.append("orders", "placed", op_id="7")
        provider.wait_until_delivered("mail")

        os.kill(server.pid, signal.SIGTERM)
        wait_until(lambda: server.events("closing"))
        provider.release()

        assert server.wait_for_exit() == 0
        assert [(mail.phase, mail.via) for mail in j.effects()] == [("accepted", "run")]


def test_gunicorn_survives_replacing_a_worker_during_an_outage(
    server: Server, new_cluster: Callable[..., Cluster]
) -> None:
    cluster = new_cluster()
    options = ["--config=web.py", "--bind=fd://{fd}", "--no-control-socket", "--timeout=0"]
    server.start(sys.executable, "-m", "gunicorn", *options, "web:app", DATABASE_URL=cluster.url)
    [old] = server.events("opened")

    cluster.stop()
    os.kill(old["pid"], signal.SIGKILL)
    wait_until(lambda: sum(event["pid"] != old["pid"] for event in server.events("connecting")) > 2)
    cluster.start()

    with server.client() as client:
        assert client.get("/").status_code == 200
    assert len(server.events("opened")) == 2
