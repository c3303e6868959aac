"""Runs the consumers of the shards in its arguments, or of all shards."""

import signal
import sys

from layout import NUMBERS, Placed
from shards import Shards

from journal import Intent
from journal.testing import FakeProvider

bank = FakeProvider("bank.db")


def intents(event):
    if not isinstance(event.data, Placed):
        return []
    reference = f"{event.stream}/{event.op_id}"
    charge = Intent(
        event.effect_key("charge"),
        run=lambda: bank.deliver(reference),
        reconcile=lambda: bank.find(reference),
    )
    return [charge]


def payments(_number, j):
    return j.consumer(
        "payments",
        intents=intents,
        start="beginning",
        concurrency=8,
    )


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    numbers = [int(argument) for argument in sys.argv[1:]]
    with Shards(numbers or NUMBERS, background=payments):
        signal.pause()
