"""A request as a command, and as the hand-written calls that a command replaces."""

import operator
import time
import uuid
from collections.abc import Callable

from journal import Journal, Reducer, Transaction

BALANCE = Reducer(int, operator.add, int)
REQUESTS = 100


def _deposit(tx: Transaction, account: str, cents: int) -> None:
    if tx.load(account) + cents >= 0:
        tx.append(account, cents)


def _with_execute(j: Journal, key: str) -> None:
    j.execute(_deposit, "account", 1, key=key)


def _by_hand(j: Journal, key: str) -> None:
    loaded = j.load("account")
    if j.find("account", key) is None and loaded.state + 1 >= 0:
        j.append("account", 1, op_id=key, expected=loaded.sequence)


WAYS = {"loop": _by_hand, "execute": _with_execute}


def cpu_us(j: Journal, request: Callable[[Journal, str], None]) -> float:
    """Return the microseconds of CPU time for each of some new requests."""
    keys = [str(uuid.uuid4()) for _ in range(REQUESTS)]
    before = j.sequence("account")
    started = time.process_time()
    for key in keys:
        request(j, key)
    seconds = time.process_time() - started
    if j.sequence("account") != before + REQUESTS:
        raise RuntimeError("a request did not store exactly one event")
    return seconds / REQUESTS * 1e6
