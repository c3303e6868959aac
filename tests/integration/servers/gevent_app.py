"""A WSGI application for gevent workers. One request in a hundred blocks its whole worker."""

import functools
import os
import urllib.request
from typing import Any

from gevent import monkey

import journal

blocking_sleep = monkey.get_original("time", "sleep")
j = journal.open(os.environ["GEVENT_JOURNAL"], create=True)


def deliver(name: str) -> str:
    with urllib.request.urlopen(f"{os.environ['GEVENT_PROVIDER']}/deliveries/{name}", b"") as response:
        return str(response.read().decode())


def application(environ: dict[str, Any], start_response: Any) -> list[bytes]:
    name = environ["PATH_INFO"][1:]
    if name != "health":
        j.append("requests", name, op_id=name)
        if int(name) % 100 == 50:
            blocking_sleep(1.2)
        j.effect(name, run=functools.partial(deliver, name))
    start_response("200 OK", [])
    return [b""]
