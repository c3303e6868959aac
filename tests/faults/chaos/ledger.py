"""The effects that `recover` runs outside of jobs, and the loop in which each worker calls it with the same name."""

import asyncio
import random
import threading
import traceback
from collections.abc import Callable
from functools import partial
from typing import Final

from journal import App, Committed, Intent, Settled
from journal.errors import JournalBusyError, JournalClosedError, JournalUnavailableError
from tests.faults.chaos.purchases import Placed

CURSOR: Final = "ledger"
APIS: Final = ("sync", "async")
ENROL: Final = "enrol"
"""The action that the provider deduplicates."""
POST: Final = "post"
"""The action that has a lookup instead."""
MAX_SLEEP: Final = 1.5
"""One grace period fits, but the wait for a silent worker may not."""
POLL_SECONDS_MAX: Final = 1


def effects_of(event: Committed) -> dict[str, str]:
    """Return the key and the action of each effect that an event must cause, in order."""
    if not isinstance(event.data, Placed):
        return {}
    return {f"ledger-{event.data.id}/{action}": action for action in (ENROL, POST)}


class Ledger:
    """Posts the orders to the provider. The text of each request names the API that has sent it."""

    def __init__(
        self, app: App, send: Callable[..., str], look_up: Callable[[], str], log: Callable[..., None]
    ) -> None:
        self.is_stopping = threading.Event()
        self._app = app
        self._send = send
        self._look_up = look_up
        self._log = log

    def run(self) -> None:
        """Call `recover` until `is_stopping` is set. Closing the app ends the last call."""
        with asyncio.Runner() as runner:
            while not self.is_stopping.is_set():
                try:
                    self._recover(runner)
                except (JournalUnavailableError, JournalBusyError):
                    pass
                except Exception as error:
                    is_shutdown = isinstance(error, JournalClosedError) and self.is_stopping.is_set()
                    if not is_shutdown:
                        self._log("ledger_failed", error=traceback.format_exc())
                self.is_stopping.wait(random.uniform(0, POLL_SECONDS_MAX))

    def _recover(self, runner: asyncio.Runner) -> Settled:
        # Without `stream`, the calls also pass over the records of jobs, which retention deletes meanwhile.
        if random.choice(APIS) == "sync":
            return self._app.journal.recover(CURSOR, intents=self._intents, start="beginning", max_sleep=MAX_SLEEP)
        return runner.run(
            self._app.journal_async.recover(CURSOR, intents=self._async_intents, start="beginning", max_sleep=MAX_SLEEP)
        )

    def _intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(
                key,
                run=partial(self._send, action, key, "sync", is_idempotent=action == ENROL),
                reconcile=None if action == ENROL else self._reconcile,
                idempotent="forever" if action == ENROL else False,
            )
            for key, action in effects_of(event).items()
        ]

    def _async_intents(self, event: Committed) -> list[Intent]:
        return [
            Intent(
                key,
                run=partial(asyncio.to_thread, self._send, action, key, "async", is_idempotent=action == ENROL),
                reconcile=None if action == ENROL else self._reconcile_async,
                idempotent="forever" if action == ENROL else False,
            )
            for key, action in effects_of(event).items()
        ]

    def _reconcile(self, _signal: object) -> str:
        return self._look_up()

    async def _reconcile_async(self, _signal: object) -> str:
        return await asyncio.to_thread(self._look_up)
