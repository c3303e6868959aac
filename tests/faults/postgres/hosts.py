"""The programs of the child processes, each of which stands for one host."""

import ctypes
import multiprocessing
import os
import socket
import threading
import time
import warnings
from collections.abc import Callable
from functools import partial
from typing import Any
from unittest import mock

import pytest

import journal
from journal import Committed, EffectUnresolvedError, Intent, NotPerformed, Retry
from tests.support.attempts import current_entry
from tests.support.journals import sum_reducer
from tests.support.postgres import connect
from tests.support.postgres_modules import import_postgres
from tests.support.processes import Child, receive_from_parent, send_to_parent
from tests.support.provider import FileProvider
from tests.support.threads import TIMEOUT_SECONDS, BackgroundCall

RUN_TIMEOUT, GRACE = 600, 60
CLONE_NEWNET = 0x4000_0000


def race(url: str, provider: FileProvider) -> list[tuple[int, int]]:
    """Append and deliver "0", "1", ... until a message arrives. Return the acknowledged positions and proofs."""
    results: list[tuple[int, int]] = []
    with journal.open(url, create=True, wait_timeout=TIMEOUT_SECONDS, state=sum_reducer("n"), grace=0) as j:
        send_to_parent("opened")
        while not Child.channel.poll():
            key = str(len(results))
            results.append((j.append("s", {"n": 1}, op_id=key).position, provider.effect(j, key).proof))
    receive_from_parent()
    return results


def open_remotely(url: str, hours_ahead: int) -> journal.Journal:
    """Give this process another host name and a wrong system clock, and open a journal."""
    real = time.time_ns
    mock.patch.object(socket, "gethostname", return_value=f"host-{os.getpid()}").start()
    mock.patch.object(time, "time_ns", side_effect=lambda: real() + hours_ahead * 3_600 * 10**9).start()
    return journal.open(url, create=True, clock=time.time_ns, wait_timeout=0, grace=GRACE)


def outcome_of(call: Callable[[], Any]) -> str:
    """Return how an effect was accepted, "uncertain", or the reason why it is unresolved."""
    try:
        return getattr(call(), "via", "uncertain")
    except EffectUnresolvedError as error:
        return error.reason


def ask_an_hour_ahead(url: str, provider: FileProvider, key: str) -> str:
    with open_remotely(url, 1) as j:
        return outcome_of(lambda: provider.effect(j, key))


def own(url: str, provider: FileProvider, keys: list[str]) -> None:
    """Start an effect for each key of test_owners.py. Finish them at the first message, and close at the second."""
    barrier = threading.Barrier(len(keys) + 1)

    def run(key: str) -> int:
        proof = provider.deliver(key) if key.startswith("proof") else None
        barrier.wait()
        barrier.wait()
        if proof is None and key.endswith("expired"):
            raise NotPerformed("the provider enforces the deadline")
        return proof or provider.deliver(key)

    with open_remotely(url, -1) as j:

        def call(key: str) -> str:
            timeout = None if key.endswith("unlimited") else RUN_TIMEOUT
            return outcome_of(lambda: j.effect(key, run=lambda: run(key), run_timeout=timeout))

        calls = {key: BackgroundCall(partial(call, key)) for key in keys}
        barrier.wait()
        send_to_parent("running")
        receive_from_parent()
        barrier.wait()
        send_to_parent({key: one.result() for key, one in calls.items()})
        receive_from_parent()


def unshare_network() -> None:
    """Move this thread, and the threads and processes that it starts, to a new network namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")


def two_mails(provider: FileProvider, pause: Callable[[], object], event: Committed) -> list[Intent]:
    """Return the intents of an event. The events "sent" and "unsent" call `pause` in their first mail."""

    def mail(key: str) -> int:
        if key == "unsent/1":
            pause()
        if time.time_ns() >= current_entry().not_after:
            raise NotPerformed("the provider enforces the deadline")
        proof = provider.deliver(key)
        if key == "sent/1":
            pause()
        return proof

    keys = [f"{event.op_id}/1", f"{event.op_id}/2"]
    return [Intent(("mail", key), partial(mail, key), reconcile=partial(provider.look_up, key)) for key in keys]


def work(url: str, provider: FileProvider, *, pauses: bool) -> None:
    """Run a consumer in a new network namespace. Messages start it, end its pause if it has one, and stop it."""
    unshare_network()
    send_to_parent("isolated")
    import_postgres("owners").HEARTBEAT_SECONDS = 0.5
    paused, resumed = threading.Semaphore(0), threading.Event()

    def pause() -> None:
        if pauses:
            paused.release()
            resumed.wait()

    intents = partial(two_mails, provider, pause)
    receive_from_parent()
    with (
        journal.open(url, create=True, run_timeout=4, grace=2, wait_timeout=5) as j,
        j.consumer("mails", intents=intents, start="beginning", concurrency=2, retry=Retry(maximum=1)),
    ):
        if pauses:
            paused.acquire()
            paused.acquire()
        send_to_parent("working")
        if pauses:
            receive_from_parent()
            resumed.set()
        receive_from_parent()


def fork_in_effect(url: str, provider: FileProvider) -> int:
    """Fork inside `run`, and use the journal in both processes. Return how many connections the parent made."""
    warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
    import_postgres("owners").HEARTBEAT_SECONDS = 3_600
    factory = mock.Mock(side_effect=lambda: connect(url))

    def in_child() -> None:
        with pytest.raises(journal.errors.JournalClosedError):
            j.head()
        with journal.open(url, create=True, wait_timeout=0) as reopened:
            with pytest.raises(journal.errors.EffectInFlightError):
                provider.effect(reopened, "parent")
            provider.effect(reopened, "child")

    def run() -> int:
        (child := multiprocessing.get_context("fork").Process(target=in_child)).start()
        child.join()
        assert child.exitcode == 0
        return provider.deliver("parent")

    with journal.open(url, create=True, connect=factory) as j:
        j.effect("parent", run=run)
    return factory.call_count
