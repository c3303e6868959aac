"""Opens the shards that it can reach, and keeps retrying the others."""

import logging
import threading
from contextlib import ExitStack

from layout import NUMBERS, label, open_shard, shard_of

from journal import Journal
from journal.errors import JournalUnavailableError

log = logging.getLogger(__name__)


class ShardUnavailableError(Exception):
    pass


class Shards:
    def __init__(self, numbers=NUMBERS, background=None):
        self.numbers = numbers
        self.journals: dict[int, Journal] = {}
        self._background = background
        self._stack = ExitStack()
        self._stopping = threading.Event()
        self._retries = threading.Thread(target=self._retry, daemon=True)

    def __enter__(self):
        try:
            for number in self.numbers:
                self._open_if_reachable(number)
        except BaseException:
            self._stack.close()
            raise
        self._retries.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._retries.join()
        self._stack.close()

    def journal_of(self, customer: str) -> Journal:
        number = shard_of(customer)
        if number not in self.journals:
            raise ShardUnavailableError(label(number))
        return self.journals[number]

    def missing(self) -> list[int]:
        return [n for n in self.numbers if n not in self.journals]

    def _open_if_reachable(self, number):
        try:
            self._open(number)
        except JournalUnavailableError as error:
            log.warning("%s", error)

    def _open(self, number):
        with ExitStack() as stack:
            j = stack.enter_context(open_shard(number))
            if j.find("layout", label(number)) is None:
                raise ValueError(
                    f"{j.path} was not created as {label(number)}. "
                    "If you have changed the number of shards, change it back."
                )
            if self._background:
                stack.enter_context(self._background(number, j))
            self._stack.push(stack.pop_all())
        self.journals[number] = j

    def _retry(self):
        while self.missing() and not self._stopping.wait(1):
            for number in self.missing():
                try:
                    self._open_if_reachable(number)
                except Exception:
                    log.exception("cannot use %s", label(number))
