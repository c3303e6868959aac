"""The effects that run outside of jobs. Each worker alternates between `recover` and `consumer`, under one name."""

import asyncio
import random
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from journal import App, Committed, Intent, Retry
from journal.errors import JournalBusyError, JournalClosedError, JournalUnavailableError
from tests.faults.chaos import notices
from tests.faults.chaos.provider import CONCURRENT_CONSUMER, DEBIT, DeclinedError
from tests.faults.chaos.purchases import Placed

CURSOR: Final = "ledger"
APIS: Final = ("sync", "async")
CALLS: Final = {"recover": 1, "recover with timeout": 4, "consumer": 2}
"""The weight of each call. A plain `recover` is rare, because it leaves no work for the others."""
REACTION: Final = "reaction"
"""The text of a transfer that the reaction has sent."""
ENROL: Final = "enrol"
"""The action that the provider deduplicates."""
POST: Final = "post"
"""The action that has a lookup instead."""
TRANSFER: Final = "transfer"
"""The action that a reaction performs too, under the same key. The provider does not deduplicate it."""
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
RETRY: Final = Retry(attempts=30, initial=0.1, maximum=0.5)


def key_of(event: Committed, action: str) -> str:
    """Return the key by which the provider's record knows an effect."""
    return f"ledger-{event.data.id}/{action}"


def effects_of(event: Committed) -> dict[str, str]:
    """Return the key and the action of each effect that an order must cause, in order."""
    if not isinstance(event.data, Placed):
        return {}
    actions = [ENROL, POST, TRANSFER]
    if event.data.id.endswith("-0"):  # A refusal holds up the cursor for seconds, so only some orders risk one.
        actions.append(DEBIT)
    return {key_of(event, action): action for action in actions}


class Ledger:
    """Posts the orders to the provider. The text of each request names the API and the call that have sent it."""

    def __init__(
        self,
        app: App,
        send: Callable[..., str],
        look_up: Callable[[], str],
        log: Callable[..., None],
        *,
        is_long: bool,
        only_concurrency: int,
    ) -> None:
        self.is_stopping = threading.Event()
        self._app = app
        self._send = send
        self._look_up = look_up
        self._log = log
        self._is_long = is_long
        self._only_concurrency = only_concurrency

    def run(self) -> None:
        """Make random calls until `is_stopping` is set. Closing the app ends the last call."""
        with asyncio.Runner() as runner:
            while not self.is_stopping.is_set():
                try:
                    self._make_call(runner)
                    if self._is_long and random.random() < FORGETTING_SHARE:
                        self._forget()
                except (JournalUnavailableError, JournalBusyError):
                    pass
                except Exception as error:
                    is_shutdown = isinstance(error, JournalClosedError) and self.is_stopping.is_set()
                    if not is_shutdown:
                        self._log("ledger_failed", error=traceback.format_exc())
                self.is_stopping.wait(random.uniform(0, POLL_SECONDS_MAX))

    def _forget(self) -> None:
        journal = self._app.journal
        if journal.cursor(CURSOR):  # Until the ledger has a cursor, nothing keeps the notices for it.
            journal.forget_events(notices.PREFIX, older_than=notices.PERIOD, past_read_models=True)

    def _make_call(self, runner: asyncio.Runner) -> None:
        api = random.choice(APIS)
        (call,) = random.choices(list(CALLS), list(CALLS.values()))
        concurrency = random.choice(CONCURRENCY) if self._is_long else {}
        if self._only_concurrency:
            call, concurrency = "consumer", {"concurrency": self._only_concurrency}
        sender = CONCURRENT_CONSUMER if call == "consumer" and concurrency else call
        # Without `stream`, the calls also pass over the records of jobs, which retention deletes meanwhile.
        options: dict[str, Any] = {"intents": partial(self._intents, api, sender), "start": "beginning", **concurrency}
        if call == "consumer":
            self._log("ledger_block_entered", concurrency=concurrency.get("concurrency", 1))
            left_at = self._consume(options) if api == "sync" else runner.run(self._consume_async(options))
            self._log("ledger_block_left", left_at=left_at)
            return

        options["max_sleep"] = MAX_SLEEP
        if call == "recover with timeout":
            options["timeout"] = random.choice(TIMEOUT_SECONDS)
        if api == "sync":
            settled = self._app.journal.recover(CURSOR, **options)
        else:
            settled = runner.run(self._app.journal_async.recover(CURSOR, **options))
        if settled.stopped is not None and settled.stopped.reason == "timeout":
            self._log("ledger_timed_out", ran=settled.ran)

    def _consume(self, options: dict[str, Any]) -> float:
        """Stay in a consumer's block for a moment, and return the time at which its body ended."""
        with self._app.journal.consumer(CURSOR, retry=RETRY, **options) as ended:
            left_at = self._linger()
        ended.result()  # During a fault, the consumer can outlast its block, and its name is taken until it ends.
        return left_at

    async def _consume_async(self, options: dict[str, Any]) -> float:
        async with self._app.journal_async.consumer(CURSOR, retry=RETRY, **options) as ended:
            left_at = await asyncio.to_thread(self._linger)
        await ended
        return left_at

    def _linger(self) -> float:
        seconds_max = LONG_BLOCK_SECONDS_MAX if self._is_long else BLOCK_SECONDS_MAX
        self.is_stopping.wait(random.uniform(0, seconds_max))
        return time.time()

    def _intents(self, api: str, call: str, event: Committed) -> list[Intent]:
        reconcile = self._reconcile if api == "sync" else self._reconcile_async
        intents = []
        effects = {event.op_id: notices.NOTIFY} if event.stream in notices.STREAMS else effects_of(event)
        for key, action in effects.items():
            is_idempotent = action in (ENROL, DEBIT)
            send = partial(self._send, action, key, f"{api} {call}", is_idempotent=is_idempotent)
            intent = Intent(
                event.effect_key(action) if action in (TRANSFER, notices.NOTIFY) else key,
                run=send if api == "sync" else partial(asyncio.to_thread, send),
                reconcile=None if action == ENROL else reconcile,
                idempotent="forever" if is_idempotent else False,
                permanent=DeclinedError,
            )
            intents.append(intent)
        return intents

    def _reconcile(self) -> str:
        return self._look_up()

    async def _reconcile_async(self) -> str:
        return await asyncio.to_thread(self._look_up)
