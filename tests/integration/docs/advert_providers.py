"""The five providers of the guide to a service, in one HTTP server that keeps the truth."""

import contextlib
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Literal

from tests.support.threads import wait_until

Fault = Literal["kill before", "kill after", "lose request", "lose response", "terminate"]
Answer = tuple[HTTPStatus, dict[str, str]]

PROVIDERS = {
    "reserve": "board",
    "release": "board",
    "translate": "agency",
    "review": "agency",
    "discard": "agency",
    "screen": "model",
    "charge": "bank",
    "refund": "bank",
    "mail": "mailer",
}
UNDOES = {"release": "reserve", "discard": "translate", "refund": "charge"}
HAVE_KEYS = {"agency", "bank"}


@dataclass
class Plan:
    """What happens to one advert, and what the providers must have done for it in the end.

    Attributes:
        actions: The expected actions in their order, without the question to the model and the mail.
        ending: "done", the reason for a cancellation, or the step that has failed.
        verdict: "approved" and "rejected" send the webhook before the response. "spam" is the model's answer, and
            "pending" leaves the advert in review.
        declines: The action that is declined.
        withdraws_during: The action whose request the provider is holding when the advertiser withdraws.
        faults: What goes wrong with the first request for an action. A fault is removed once it has happened.
        done: The actions that the providers have really performed, in the same form as `actions`.
        mails: The templates that have really been sent.
    """

    actions: str
    ending: str
    verdict: str = "approved"
    declines: str = ""
    withdraws_during: str = ""
    faults: dict[str, Fault] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    mails: list[str] = field(default_factory=list)


class Providers(HTTPServer):
    """Answers one request at a time. Only the agency and the bank recognize a repeated key, and the others act again.

    Each worker gets URLs that start with its index in `workers`, which tells the server whom to kill.

    Attributes:
        down: The providers that answer 503.
        turned_away: The adverts that have got a 503.
        found: The actions that a lookup has found.
        repeated: The actions for which a provider has repeated its answer.
        mistakes: The requests that had the wrong body, or went to the wrong provider.
        killed: The workers that have been killed.
    """

    request_queue_size = 128

    def __init__(self, withdraw: Callable[[int], None], send_webhook: Callable[[int, bool], None]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.plans: dict[int, Plan] = {}
        self.workers: list[subprocess.Popen[str]] = []
        self.down: set[str] = set()
        self.turned_away: set[int] = set()
        self.found: set[str] = set()
        self.repeated: set[str] = set()
        self.mistakes: list[str] = []
        self.killed: set[subprocess.Popen[str]] = set()
        self._withdraw = withdraw
        self._send_webhook = send_webhook
        self._answers: dict[tuple[str, str], Answer] = {}

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield
        finally:
            self.shutdown()
            thread.join()

    def urls_for_next_worker(self) -> dict[str, str]:
        base = f"http://127.0.0.1:{self.server_port}/{len(self.workers)}"
        return {f"{provider.upper()}_URL": f"{base}/{provider}" for provider in PROVIDERS.values()}

    def receive(self, path: str, key: str, body: dict[str, Any]) -> Answer | None:
        """Handle a request as its advert's plan says. Return `None` to hang up without an answer."""
        _, index, provider, action, *template = path.split("/")
        worker = self.workers[int(index)]
        number = number_in(body.get("advert") or body.get("slot") or body["id"])
        plan = self.plans[number]
        if (provider, body) != (PROVIDERS[action], expected_body(action, number)):
            self.mistakes.append(f"{path} {body}")
        if provider in self.down:
            self.turned_away.add(number)
            return HTTPStatus.SERVICE_UNAVAILABLE, {}
        # Another advert's fault has killed the sender. Keep this advert's fault for the next worker.
        if worker in self.killed and action in plan.faults:
            return None
        if plan.withdraws_during == action:
            plan.withdraws_during = ""
            self._withdraw(number)

        fault = plan.faults.pop(action, None)
        if fault == "terminate":
            worker.terminate()
            wait_until(lambda: Path("closing").exists() or worker.poll() is not None)
        answer = None
        if fault not in ("kill before", "lose request"):
            answer = self._answer(action, number, key, template)
        if fault in ("kill before", "kill after"):
            self.killed.add(worker)
            worker.kill()
        return answer if fault in (None, "terminate") else None

    def look_up(self, provider: str, key: str) -> Answer:
        status, body = self._answers.get((provider, key), (HTTPStatus.NOT_FOUND, {"error": "no_such_request"}))
        if status == HTTPStatus.OK:
            action, _, _ = body["id"].partition("-")
            self.found.add(action)
        return status, body

    def _answer(self, action: str, number: int, key: str, template: list[str]) -> Answer:
        provider = PROVIDERS[action]
        if provider in HAVE_KEYS and (provider, key) in self._answers:
            self.repeated.add(action)
        else:
            self._answers[provider, key] = self._act(action, number, template)
        return self._answers[provider, key]

    def _act(self, action: str, number: int, template: list[str]) -> Answer:
        plan = self.plans[number]
        if plan.declines == action:
            return HTTPStatus.CONFLICT, {"error": "card_declined"}
        if action == "screen":
            return HTTPStatus.OK, {"id": "spam" if plan.verdict == "spam" else "fine"}
        if action == "mail":
            plan.mails += template
        else:
            plan.done.append(action)
        if action == "review" and plan.verdict != "pending":
            self._send_webhook(number, plan.verdict == "approved")
        return HTTPStatus.OK, {"id": f"{action}-{number}"}


class Handler(BaseHTTPRequestHandler):
    server: Providers

    def do_POST(self) -> None:
        content = self.rfile.read(int(self.headers["Content-Length"]))
        if not content:  # The worker was killed between the headers and the body.
            return
        answer = self.server.receive(self.path, self.headers["Idempotency-Key"], json.loads(content))
        if answer is not None:
            self._send(*answer)

    def do_GET(self) -> None:
        _, _worker, provider, _route, key = self.path.split("/")
        self._send(*self.server.look_up(provider, key))

    def _send(self, status: HTTPStatus, body: dict[str, str]) -> None:
        content = json.dumps(body).encode()
        with contextlib.suppress(ConnectionError):  # The worker may have been killed.
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content)


def expected_body(action: str, number: int) -> dict[str, object]:
    """Return what an action must be given. An advert's number is also its price, and is part of all its IDs."""
    if action in UNDOES:
        return {"id": f"{UNDOES[action]}-{number}"}
    if action == "translate":
        return {"slot": f"reserve-{number}", "text": "Piano"}
    if action == "charge":
        return {"advert": str(number), "cents": number}
    return {"advert": str(number)}


def number_in(name: str) -> int:
    """Return the advert's number from an ID such as `7` or `charge-7`."""
    _, _, number = name.rpartition("-")
    return int(number)
