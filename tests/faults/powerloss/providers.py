"""In-memory providers whose delivery counts can be rebuilt for any point in a trace."""

from __future__ import annotations

import json
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from journal import Committed, Found, Intent, NotPerformed

STREAM: Final = "orders"
ACCOUNTS: Final = ("ann", "bob", "fees")
"""The streams that each transfer changes. Their operations have no effects."""


class Providers:
    """One provider of each kind. `on_request` is called with the key of each request."""

    def __init__(
        self, on_request: Callable[[Any], None] = lambda _: None, deliveries: Counter[str] | None = None
    ) -> None:
        self.deliveries: Counter[str] = Counter() if deliveries is None else deliveries
        self._on_request = on_request
        self._lock = threading.Lock()

    def intents(self, committed: Committed) -> list[Intent]:
        return [] if committed.stream != STREAM else [self.intent(committed)]

    def intent(self, committed: Committed, failure: Exception | None = None) -> Intent:
        """Return the operation's effect. If `failure` is given, the first run raises it."""
        kind = committed.data["kind"]
        key = committed.effect_key(kind)
        name = json.dumps(key)
        failures = [] if failure is None else [failure]

        def run() -> str:
            if failures and isinstance(failures[0], NotPerformed):
                raise failures.pop()
            with self._lock:
                self._on_request(key)
                if kind != "deduplicating" or not self.deliveries[name]:
                    self.deliveries[name] += 1
            if failures:
                raise failures.pop()
            return f"for {name}"

        def reconcile() -> Any:
            if self.deliveries[name]:
                return Found(f"for {name}")
            if kind == "authoritative":
                raise NotPerformed("the provider has no record")
            return None

        if kind == "deduplicating":
            return Intent(key, run=run, idempotent="forever")
        return Intent(key, run=run, reconcile=reconcile, on_uncertain="continue")
