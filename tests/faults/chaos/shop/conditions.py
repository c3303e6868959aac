"""How the provider treats the shop: it is slow, and fails at random."""

import itertools
import random
from collections import defaultdict
from collections.abc import Iterator
from typing import Final, cast

from tests.faults.chaos.provider import Conditions, Outcome, Request

WEIGHTS: Final[dict[Outcome, int]] = {"answered": 85, "reply lost": 4, "request lost": 3, "rejected": 7, "throttled": 1}
UNRELIABLE: Final[dict[Outcome, int]] = {"answered": 50, "reply lost": 25, "request lost": 25}
LATENCY_SECONDS_MAX: Final = 0.2
"""The longest delay in each direction. A request can thus arrive after its sender has died."""
CONSUMER_SECONDS: Final = 0.5
"""Delays the answers to a concurrent consumer, so that it has time to read on."""
CONCURRENT_CONSUMER: Final = "concurrent consumer"
"""The end of the text of such a consumer's requests."""
DEBIT: Final = "debit"
"""The action whose every repetition is declined, before the provider looks at the idempotency key."""
FIRST_DEBITS: Final[tuple[Outcome, ...]] = ("reply lost", "request lost", "answered")
"""The outcomes of the first requests for debits, in turn."""
HOLD: Final = "hold"
"""The action whose requests have their outcome as their text."""


class RandomConditions(Conditions):
    def __init__(self, rng: random.Random, weights: dict[Outcome, int]) -> None:
        self._rng = rng
        self._weights = weights
        self._debits: set[str] = set()
        self._first_debits: dict[str, Iterator[Outcome]] = defaultdict(lambda: itertools.cycle(FIRST_DEBITS))

    def latency_seconds(self, request: Request, /) -> tuple[float, float]:
        request_seconds = self._rng.uniform(0, LATENCY_SECONDS_MAX)
        reply_seconds = self._rng.uniform(0, LATENCY_SECONDS_MAX)
        if request.text.endswith(CONCURRENT_CONSUMER):
            reply_seconds += CONSUMER_SECONDS
        return request_seconds, reply_seconds

    def outcome(self, request: Request, /) -> Outcome:
        if request.action == DEBIT:
            return self._decide_debit(request.key)
        if request.action == HOLD:
            return cast("Outcome", request.text)
        (outcome,) = self._rng.choices(list(self._weights), list(self._weights.values()))
        return outcome

    def _decide_debit(self, key: str) -> Outcome:
        if key in self._debits:
            return "declined"
        self._debits.add(key)
        sender = key.partition("-")[0]  # The shop and the ledger each get every outcome.
        return next(self._first_debits[sender])
