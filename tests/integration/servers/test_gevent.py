"""The journal under gevent's monkey patching."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .support import Provider, Server

SLOW_WRITER = """
from gevent import monkey; monkey.patch_all()
import gevent, journal, subprocess, sys

j = journal.open("j", create=True)
writer = '''import journal, time
journal.open("j", validate=lambda *_: print(flush=True) or time.sleep(1.5)).append("x", 1, op_id="1")'''
subprocess.Popen([sys.executable, "-c", writer], stdout=subprocess.PIPE).stdout.readline()
gevent.joinall([gevent.spawn(j.append, "s", n, op_id=str(n)) for n in range(5)], timeout=20, raise_error=True)
print(j.sequence("s"))
"""


def test_greenlets_wait_for_a_slow_writer(tmp_path: Path) -> None:
    assert subprocess.check_output([sys.executable, "-c", SLOW_WRITER], cwd=tmp_path) == b"5\n"


def test_gevent_workers_answer_all_400_requests(server: Server, provider: Provider) -> None:
    """Calls of the journal must not hang under gevent."""
    options = ["-k", "gevent", "-w", "2", "--bind", "fd://{fd}", "--no-control-socket"]
    command = [sys.executable, "-m", "gunicorn", *options, f"{__package__}.gevent_app"]
    server.start(*command, GEVENT_JOURNAL=str(server.journal), GEVENT_PROVIDER=provider.url)

    with server.client() as client, ThreadPoolExecutor(40) as pool:
        statuses = list(
            pool.map(lambda n: client.post(f"/{n}", headers={"Connection": "close"}).status_code, range(400))
        )

    assert statuses == [200] * 400
    assert [len(provider.deliveries(str(n))) for n in range(400)] == [1] * 400
