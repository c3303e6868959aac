"""Settings and server hooks for gunicorn."""

import os
from typing import Any

from tests.integration.servers import payments

preload_app = True
wsgi_app = "tests.integration.servers.wsgi:application"
# Tests block workers on purpose.
timeout = 0
control_socket_disable = True


def post_fork(server: Any, worker: Any) -> None:
    from tests.integration.servers import wsgi

    if wsgi.OPENED == "in post_fork":
        payments.record_recovery(wsgi.handle().recover(0, intents=payments.intents))
    payments.record_event("forked")


def worker_exit(server: Any, worker: Any) -> None:
    from tests.integration.servers import wsgi

    if wsgi.OPENED != "at import":
        wsgi.handle().close()
        payments.record_event("closed")


def pre_fork(server: Any, worker: Any) -> None:
    _append_in_master()


def on_exit(server: Any) -> None:
    _append_in_master()


def _append_in_master() -> None:
    from tests.integration.servers import wsgi

    if wsgi.OPENED == "at import":
        j = wsgi.handle()
        count = sum(1 for _ in j.read("master"))
        committed = j.append("master", payments.Payment("fork", count), op_id=str(count))
        payments.record_event("appended", pid_of_master=os.getpid(), sequence=committed.sequence)
