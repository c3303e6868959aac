"""The warehouse, bank, courier and mail server of the guide to sagas, in one HTTP server that keeps the truth."""

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Literal

Fault = Literal["kill before", "kill after", "lose request", "lose response"]
Answer = tuple[HTTPStatus, str]

PROVIDERS = {
    "reserve": "warehouse",
    "release": "warehouse",
    "charge": "bank",
    "refund": "bank",
    "book": "courier",
    "recall": "courier",
    "mail": "mail",
}
SUBJECTS = {
    "reserve": "item-{}",
    "release": "reserve-{}",
    "charge": "{}",
    "refund": "charge-{}",
    "book": "reserve-{}",
    "recall": "book-{}",
    "mail": "order-{}",
}
"""What each action must be given. An order's number is also its price, and is part of its item and of all its IDs."""


@dataclass
class Plan:
    """What happens to one order, and what the providers must have done for it in the end.

    Attributes:
        actions: The expected actions in their order, without the mail.
        ending: The expected reason for calling the order off, or "shipped".
        parcel: What the courier makes of the parcel. "booked" leaves it waiting.
        declines: The action that is declined.
        cancels_during: The action whose request the provider is holding when the customer cancels.
        faults: What goes wrong with the first request for an action. A fault is removed once it has happened.
        done: The actions that the providers have really performed, without the mail.
        mails: The texts that have really been sent.
    """

    actions: str
    ending: str
    parcel: str = "booked"
    declines: str = ""
    cancels_during: str = ""
    faults: dict[str, Fault] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    mails: list[str] = field(default_factory=list)


class Providers(HTTPServer):
    """Answers one request at a time. Only the bank recognizes a repeated key, and the others would act again.

    Attributes:
        found: The actions that a lookup has found.
        repeated: The actions for which the bank has repeated its answer.
        mistakes: The requests that had the wrong subject.
        killed: The IDs of the workers that have been killed.
    """

    request_queue_size = 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.plans: dict[int, Plan] = {}
        self.cancel: Callable[[int], object] = lambda _: None
        self.found: set[str] = set()
        self.repeated: set[str] = set()
        self.mistakes: list[str] = []
        self.killed: set[int] = set()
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

    def receive(self, action: str, subject: str, key: str, text: str, process: int) -> Answer | None:
        """Handle a request as its order's plan says. Return `None` to hang up without an answer."""
        number = number_in(subject)
        plan = self.plans[number]
        if subject != SUBJECTS[action].format(number):
            self.mistakes.append(f"{action} {subject}")
        # Another order's fault has killed the sender. Keep this order's fault for the next worker.
        if process in self.killed and action in plan.faults:
            return None
        if plan.cancels_during == action:
            plan.cancels_during = ""
            self.cancel(number)

        fault = plan.faults.pop(action, None)
        answer = None
        if fault not in ("kill before", "lose request"):
            answer = self._answer(action, number, key, text)
        if fault in ("kill before", "kill after"):
            self.killed.add(process)
            os.kill(process, signal.SIGKILL)
        return None if fault else answer

    def look_up(self, provider: str, key: str) -> Answer:
        status, text = self._answers.get((provider, key), (HTTPStatus.NOT_FOUND, ""))
        if status != HTTPStatus.OK:
            return HTTPStatus.NOT_FOUND, ""
        action, _, _ = text.partition("-")
        self.found.add(action)
        return status, text

    def track(self, parcel: str) -> Answer:
        plan = self.plans[number_in(parcel)]
        return HTTPStatus.OK, plan.parcel

    def _answer(self, action: str, number: int, key: str, text: str) -> Answer:
        provider = PROVIDERS[action]
        if provider == "bank" and (provider, key) in self._answers:
            self.repeated.add(action)
        else:
            self._answers[provider, key] = self._act(action, number, text)
        return self._answers[provider, key]

    def _act(self, action: str, number: int, text: str) -> Answer:
        plan = self.plans[number]
        if plan.declines == action == "recall":
            # Tracking still says "booked". Otherwise, a poll could race the recall to store the ending.
            return HTTPStatus.GONE, ""
        if plan.declines == action:
            return HTTPStatus.PAYMENT_REQUIRED, ""
        if action == "recall":
            plan.parcel = "recalled"
        if action == "mail":
            plan.mails.append(text)
        else:
            plan.done.append(action)
        return HTTPStatus.OK, f"{action}-{number}"


class Handler(BaseHTTPRequestHandler):
    server: Providers

    def do_POST(self) -> None:
        _, action, subject = self.path.split("/")
        key = self.headers["Idempotency-Key"]
        process = int(self.headers["Process"])
        answer = self.server.receive(action, subject, key, self.headers["Text"], process)
        if answer is not None:
            self._send(*answer)

    def do_GET(self) -> None:
        _, route, subject = self.path.split("/")
        if route == "track":
            self._send(*self.server.track(subject))
        else:
            self._send(*self.server.look_up(route, subject))

    def _send(self, status: HTTPStatus, text: str) -> None:
        with contextlib.suppress(ConnectionError):  # The worker may have been killed.
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text.encode())


def number_in(name: str) -> int:
    """Return the order's number from a name such as `order-7` or `charge-7`."""
    _, _, number = name.rpartition("-")
    return int(number)
