"""The workers: two sellers, a customer who cancels, an approver, cron and two consumers, each with either API."""

import asyncio
import random
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

import journal
from journal import Refused, Retry, Saga
from tests.faults.chaos.sagas.bugs import BUGS
from tests.faults.chaos.sagas.orders import OLD, SELLERS, Order, SagaSite, Script
from tests.faults.chaos.sagas.releases import HASTY_TIMEOUT, build_saga

CONSUMERS: Final = ("first consumer", "second consumer")
POLL_SECONDS: Final = 0.02
CRON_SECONDS: Final = 0.5
GRACE_SECONDS: Final = 0.05
PATIENCE_SECONDS: Final = 0.5
"""How long a customer waits for the step after which they want to cancel. It may never come."""
RETRY: Final = Retry(initial=0.05, maximum=0.5)

Call = Callable[..., Any]
"""Calls a method of a saga with the open journal, and waits for its result."""


class Worker:
    """The roles other than a consumer, written once for both APIs."""

    def __init__(self, site: SagaSite, saga: Saga[Order], release: int, call: Call, *, is_async: bool) -> None:
        self._site = site
        self._saga = saga
        self._release = release
        self._call = call
        self._is_async = is_async

    def play(self, role: str) -> None:
        if role == "cron":
            self._run_cron()
        request = self._sell if role in SELLERS else {"canceller": self._cancel, "approver": self._approve}[role]
        numbers = {script.id: number for number, script in enumerate(self._site.scripts)}
        for script in self._site.unanswered(role):
            while self._site.counters.get("orders") <= numbers[script.id]:
                time.sleep(POLL_SECONDS)
            try:
                request(script)
                reply = "accepted"
            except Refused:
                reply = "refused"
            self._site.crash_points.reach("before-reply")
            self._site.note_reply(role, script.id, reply)
        threading.Event().wait()

    def _run_cron(self) -> None:
        while True:
            self._run_steps(partial(self._saga.recover, concurrency=random.choice([1, 4]), max_sleep=0))
            self._site.counters.add("runs of cron")
            time.sleep(random.uniform(0, 2 * CRON_SECONDS))

    def _sell(self, script: Script) -> None:
        self._site.note_start(script.id, self._release)
        if script.method == "transaction" and "://" in self._site.location:
            from tests.faults.chaos.sagas import transactions

            start = transactions.start_async if self._is_async else transactions.start
            method = partial(start, self._saga, self._site)
        else:
            method = self._saga.run if script.method == "run" else self._saga.start
        self._run_steps(method, script.id, script.order)

    def _run_steps(self, method: Callable[..., Any], *arguments: object) -> None:
        try:
            self._call(method, *arguments)
        except LookupError as error:
            if self._release != OLD or "the step 'screen'" not in str(error):
                raise
            self._site.counters.add("calls that lacked the new step")

    def _cancel(self, script: Script) -> None:
        self._wait_for_start(script)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not self._site.provider.find(f"{script.id}/{script.cancel_after}") and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS / 2)
        self._call(self._saga.cancel, script.id)

    def _approve(self, script: Script) -> None:
        self._wait_for_start(script)
        time.sleep(random.uniform(0, HASTY_TIMEOUT.total_seconds() * (3 if script.order.approval == "hasty" else 1)))
        self._call(self._saga.answer, script.id, script.order.approval)

    def _wait_for_start(self, script: Script) -> None:
        while self._call(self._saga.get, script.id) is None:
            time.sleep(POLL_SECONDS)


def serve_with_threads(site: SagaSite, role: str, release: int) -> None:
    saga = build_saga(site, release)
    with journal.open(site.location, state=saga.reducer, grace=GRACE_SECONDS) as j:
        if role in CONSUMERS:
            with saga.consumer(j, retry=RETRY) as done:
                done.result()
        else:
            Worker(site, saga, release, lambda method, *arguments: method(j, *arguments), is_async=False).play(role)


async def serve_with_asyncio(site: SagaSite, role: str, release: int) -> None:
    saga = build_saga(site, release, is_async=True)
    loop = asyncio.get_running_loop()
    async with journal.open_async(site.location, state=saga.reducer, grace=GRACE_SECONDS) as j:

        def call(method: Callable[..., Any], *arguments: object) -> Any:
            return asyncio.run_coroutine_threadsafe(method(j, *arguments), loop).result()

        if role in CONSUMERS:
            async with saga.consumer(j, retry=RETRY) as done:
                await done
        else:
            await asyncio.to_thread(Worker(site, saga, release, call, is_async=True).play, role)


def main(site: SagaSite, role: str, release: int, bug: str | None, *, is_async: bool) -> None:
    if bug is not None:
        BUGS[bug]()
    if is_async:
        asyncio.run(serve_with_asyncio(site, role, release))
    else:
        serve_with_threads(site, role, release)
