"""The real boto3, with its default retries, starts a task on ECS for a customer's order.

The server follows https://docs.aws.amazon.com/AmazonECS/latest/APIReference/ECS_Idempotency.html, and ECS's page on
request throttling. Unlike most providers, AWS throttles with status 400.
"""

import json
import os
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from botocore.retries.standard import ExponentialBackoff

from journal import Journal, NotPerformed, RetryAfter, current_attempt
from journal.testing import ManualClock
from tests.integration.contrib.orders import Order
from tests.support.http_server import serving

TOKEN_LIFETIME = timedelta(minutes=55)
"""ECS forgets a client token an hour after its task has ended."""
ERRORS = {
    "throttled": (400, "ThrottlingException"),
    "denied": (400, "AccessDeniedException"),
    "503": (503, "ServiceUnavailable"),
}


class Ecs(ThreadingHTTPServer):
    """Starts one task for each client token.

    Attributes:
        script: The answers to the next calls of `RunTask`. "lost" starts the task and closes the connection, while the
            `ERRORS` turn the request away without looking at its token.
        tasks: Whether each task is "running" or "stopped".
    """

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.script: list[str] = []
        self.tasks: dict[str, str] = {}


class Handler(BaseHTTPRequestHandler):
    server: Ecs

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        _, operation = self.headers["X-Amz-Target"].split(".")
        match operation:
            case "RunTask":
                self._run_task(f"task/{request['clientToken']}")
            case "ListTasks":
                found = [task for task in self.server.tasks if task == f"task/{request['startedBy']}"]
                self._respond(200, {"taskArns": found})
            case "StopTask":
                self.server.tasks[request["task"]] = "stopped"
                self._respond(200, {})

    def _run_task(self, task: str) -> None:
        answer = self.server.script.pop(0) if self.server.script else "normal"
        if answer in ERRORS:
            status, code = ERRORS[answer]
            self._respond(status, {"__type": code, "message": answer})
            return
        self.server.tasks.setdefault(task, "running")
        if answer != "lost":
            self._respond(200, {"tasks": [{"taskArn": task}], "failures": []})

    def _respond(self, status: int, content: dict[str, Any]) -> None:
        body = json.dumps(content).encode()
        self.send_response_only(status)
        self.send_header("Content-Type", "application/x-amz-json-1.1")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Tasks:
    """The service's requests to ECS."""

    def __init__(self, client: Any) -> None:
        self._client = client

    def start(self) -> str:
        key = current_attempt().idempotency_key
        response = self._client.run_task(taskDefinition="render", clientToken=key, startedBy=key)
        return str(response["tasks"][0]["taskArn"])

    def start_or_wait(self) -> str:
        try:
            return self.start()
        except ClientError as error:
            if error.response["Error"]["Code"] == "ThrottlingException":
                raise RetryAfter(30) from error
            raise

    def find(self) -> str:
        found = self._client.list_tasks(startedBy=current_attempt().idempotency_key)["taskArns"]
        if not found:
            raise NotPerformed("ECS has no such task")
        return str(found[0])

    def stop(self, task: str) -> None:
        self._client.stop_task(task=task)


@pytest.fixture
def ecs() -> Iterator[Ecs]:
    with serving(Ecs()) as server:
        yield server


@pytest.fixture
def tasks(ecs: Ecs, monkeypatch: pytest.MonkeyPatch) -> Iterator[Tasks]:
    """Provide a client that retries as it does by default, except that it doesn't wait."""
    monkeypatch.setattr(ExponentialBackoff, "delay_amount", lambda *_: 0)
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)  # A developer's own settings could change the retries.
    for name in ("AWS_PROFILE", "AWS_RETRY_MODE", "AWS_MAX_ATTEMPTS"):
        monkeypatch.delenv(name, raising=False)
    session = boto3.Session("test", "test", region_name="eu-west-1")
    client = session.client("ecs", endpoint_url=f"http://127.0.0.1:{ecs.server_port}", config=Config(proxies={}))
    with closing(client):
        yield Tasks(client)


@pytest.mark.parametrize(
    "answers, attempts",
    [(["lost", "lost", "lost", "denied"], 3), (["lost", "denied"], 2), (["lost", "throttled", "throttled"], 2)],
    ids=["denied in the journal's retry", "denied in boto3's retry", "throttled in boto3's retries"],
)
def test_client_error_after_a_lost_response_does_not_undo_the_order(
    j: Journal, clock: ManualClock, ecs: Ecs, tasks: Tasks, answers: list[str], attempts: int
) -> None:
    ecs.script = list(answers)
    order = Order(j, tasks.start, tasks.stop, idempotent=TOKEN_LIFETIME, permanent=ClientError)

    assert order.finish(clock) is None

    assert (list(ecs.tasks.values()), order.done) == (["running"], ["ship"])
    assert [record.attempts for record in j.effects() if record.key == "pay"] == [attempts]


def test_client_error_for_the_only_request_undoes_the_order(j: Journal, ecs: Ecs, tasks: Tasks) -> None:
    ecs.script = ["denied"]
    order = Order(j, tasks.start, tasks.stop, idempotent=TOKEN_LIFETIME, permanent=ClientError)

    assert (order.work(), ecs.tasks, order.done) == (None, {}, ["release"])


@pytest.mark.parametrize("has_lookup", [False, True], ids=["repeat", "lookup"])
def test_cancellation_stops_a_task_whose_retry_was_throttled(
    j: Journal, clock: ManualClock, ecs: Ecs, tasks: Tasks, has_lookup: bool
) -> None:
    ecs.script = ["lost", "503", "throttled"]
    reconcile = tasks.find if has_lookup else "repeat"
    order = Order(j, tasks.start_or_wait, tasks.stop, idempotent=TOKEN_LIFETIME, reconcile=reconcile)
    assert (order.work(), ecs.script) == ("failed", [])  # boto3 has sent all three requests.
    order.cancel()

    assert order.finish(clock) is None

    assert (list(ecs.tasks.values()), order.done) == (["stopped"], [])
    assert not j.admin.status().needs_operator
