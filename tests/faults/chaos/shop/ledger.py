"""A cursor that keeps changing hands. Each worker alternates between `recover` and `consumer`, under one name."""

import asyncio
import random
import threading
import time
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from journal import AsyncJournal, Committed, Intent, Journal
from tests.faults.chaos.provider import DeclinedError
from tests.faults.chaos.shop import notices
from tests.faults.chaos.shop.conditions import CONCURRENT_CONSUMER, DEBIT
from tests.faults.chaos.shop.site import RETRY, FileLogger, ShopSite, keep_calling

CURSOR: Final = "ledger"
ORDERS: Final = "orders"
APIS: Final = ("sync", "async")
CALLS: Final = {"recover": 1, "recover with timeout": 4, "consumer": 2}
"""The weight of each call. A plain `recover` is rare, because it leaves no work for the others."""
ENROL: Final = "enrol"
"""The action that the provider deduplicates."""
POST: Final = "post"
"""The action that has a lookup instead."""
PAYOUT: Final = "payout"
"""The action that the shop performs too, as a `shared` effect. The provider does not deduplicate it."""
MAX_SLEEP: Final = 1.5
"""One grace period fits, but the wait for a silent worker may not."""
POLL_SECONDS_MAX: Final = 1
TIMEOUT_SECONDS: Final = (0.2, 0.6, 1)
"""Most should pass during an event. On a busy machine, the shortest can pass before the first one."""
BLOCK_SECONDS_MAX: Final = 1
LONG_BLOCK_SECONDS_MAX: Final = 5
"""In a long campaign, a consumer has time to catch up and then to read on."""
CONCURRENCY: Final[tuple[dict[str, Any], ...]] = (
    {},
    {"concurrency": 2},
    {"concurrency": 4},
    {"concurrency": 4, "ordered_by": lambda event: event.stream},
)
"""The options from which each call of a long campaign chooses."""
FORGETTING_SHARE: Final = 0.3
"""The share of those calls that `forget_events` follows."""


@dataclass
class Placed:
    id: str


def key_of(event: Committed, action: str) -> str:
    """Return the key by which the provider's record knows an effect."""
    return f"ledger-{event.data.id}/{action}"


def effects_of(event: Committed) -> dict[str, str]:
    """Return the key and the action of each effect that an order must cause, in order."""
    if not isinstance(event.data, Placed):
        return {}
    actions = [ENROL, POST, PAYOUT]
    if event.data.id.endswith("-0"):  # A decline blocks the cursor for seconds, so only some orders risk one.
        actions.append(DEBIT)
    return {key_of(event, action): action for action in actions}


class Ledger:
    """Posts the orders to the provider. The text of each request names the API and the call that have sent it."""

    def __init__(self, site: ShopSite, journal: Journal, is_stopping: threading.Event) -> None:
        self._site = site
        self._journal = journal
        self._async_journal = AsyncJournal(journal._handle)
        self._is_stopping = is_stopping
        self._log = FileLogger(site).info

    def run(self) -> None:
        """Make random calls until the worker stops."""
        with asyncio.Runner() as runner:
            keep_calling(self._site, partial(self._take_turn, runner), self._is_stopping, POLL_SECONDS_MAX)

    def _take_turn(self, runner: asyncio.Runner) -> None:
        self._make_call(runner)
        if self._site.is_long and random.random() < FORGETTING_SHARE:
            self._journal.store.forget_events(notices.PREFIX, older_than=notices.PERIOD, past_read_models=True)

    def _make_call(self, runner: asyncio.Runner) -> None:
        api = random.choice(APIS)
        (call,) = random.choices(list(CALLS), list(CALLS.values()))
        concurrency = random.choice(CONCURRENCY) if self._site.is_long else {}
        if self._site.only_concurrency:
            call, concurrency = "consumer", {"concurrency": self._site.only_concurrency}
        sender = CONCURRENT_CONSUMER if call == "consumer" and concurrency else call
        options: dict[str, Any] = {"intents": partial(self._intents, api, sender), **concurrency}
        if call == "consumer":
            self._log("ledger_block_entered", concurrency=concurrency.get("concurrency", 1))
            left_at = self._consume(options) if api == "sync" else runner.run(self._consume_async(options))
            self._log("ledger_block_left", left_at=left_at)
            return

        options["max_sleep"] = MAX_SLEEP
        if call == "recover with timeout":
            options["timeout"] = random.choice(TIMEOUT_SECONDS)
        if api == "sync":
            settled = self._journal.recover(CURSOR, **options)
        else:
            settled = runner.run(self._async_journal.recover(CURSOR, **options))
        if settled.stopped is not None and settled.stopped.reason == "timeout":
            self._log("ledger_timed_out", ran=settled.ran)

    def _consume(self, options: dict[str, Any]) -> float:
        """Stay in a consumer's block for a moment, and return the time at which its body ended."""
        with self._journal.consumer(CURSOR, retry=RETRY, **options) as ended:
            left_at = self._linger()
        ended.result()  # During a fault, the consumer can outlast its block, and its name is taken until it ends.
        return left_at

    async def _consume_async(self, options: dict[str, Any]) -> float:
        async with self._async_journal.consumer(CURSOR, retry=RETRY, **options) as ended:
            left_at = await asyncio.to_thread(self._linger)
        await ended
        return left_at

    def _linger(self) -> float:
        seconds_max = LONG_BLOCK_SECONDS_MAX if self._site.is_long else BLOCK_SECONDS_MAX
        self._is_stopping.wait(random.uniform(0, seconds_max))
        return time.time()

    def _intents(self, api: str, call: str, event: Committed) -> list[Intent]:
        reconcile = self._site.look_up if api == "sync" else self._reconcile_async
        intents = []
        effects = {event.op_id: notices.NOTIFY} if event.stream in notices.STREAMS else effects_of(event)
        for key, action in effects.items():
            is_idempotent = action in (ENROL, DEBIT)
            send = partial(self._site.send, action, key, f"{api} {call}", is_idempotent=is_idempotent)
            intent = Intent(
                event.effect_key(action) if action in (PAYOUT, notices.NOTIFY) else key,
                run=send if api == "sync" else partial(asyncio.to_thread, send),
                reconcile=None if action == ENROL else reconcile,
                idempotent="forever" if is_idempotent else False,
                permanent=DeclinedError,
                shared=action == PAYOUT,
            )
            intents.append(intent)
        return intents

    async def _reconcile_async(self) -> str:
        return await asyncio.to_thread(self._site.look_up)
