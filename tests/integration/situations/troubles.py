"""The ways in which an event of the service can go wrong."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from journal import Committed, Intent, NotPerformed, RetryAfter

HOUR = 3_600
DAY = 24 * HOUR


class DeclinedError(Exception):
    """A permanent failure."""


@dataclass(frozen=True)
class Trouble:
    """What happens to the events of some streams.

    Attributes:
        name: The prefix of those streams.
        reason: The `Problem.reason` of such an event.
        error: A part of the error that an operator has to see.
        stop: The `Stop.reason` with which `recover` returns, if it stops.
        tries: How often the event has to be tried to get into that state.
        run: What the effect raises, or else returns.
        raises: What `intents` raises.
        before: What the effect calls first.
        is_mail: Whether the effect is a mail that follows a successful payment, instead of being the payment.
        options: Further options of the `Intent`.
    """

    name: str
    reason: str
    error: str = ""
    stop: str | None = None
    tries: int = 1
    run: Any = None
    raises: Callable[[], Exception] | None = None
    before: Callable[[], object] = object
    is_mail: bool = False
    options: dict[str, Any] = field(default_factory=dict)

    def intents(self, event: Committed) -> list[Intent]:
        if self.raises:
            raise self.raises()
        paid = [Intent(event.effect_key("pay"), dict, idempotent=False)] if self.is_mail else []
        key = event.effect_key("mail" if self.is_mail else "pay")
        return [*paid, Intent(key, self._run, **{"idempotent": False} | self.options)]

    def _run(self) -> object:
        self.before()
        if isinstance(self.run, Exception):
            raise type(self.run)(*self.run.args)
        return self.run


def _failing_lookup() -> None:
    raise ConnectionError("the lookup is down")


_BUSY = NotPerformed("503 unavailable")
_SILENCE = TimeoutError("no answer")
_DECLINE = DeclinedError("card declined")
_HANDLER = {"reconcile": lambda: None, "permanent": DeclinedError, "on_permanent_failure": lambda _: []}

HEALTHY = Trouble("healthy", "")
FAILED = Trouble("failed", "failed", "503 unavailable", "failed", run=_BUSY)
DOWN = Trouble("down", "failed", "503 unavailable", "failed", run=_BUSY, options={"provider": "payments"})
STILL_DOWN = replace(DOWN, tries=2)
REPEATED = Trouble("repeated", "failed", "no answer", "failed", run=_SILENCE, options={"idempotent": "forever"})
BUG = Trouble("bug", "error", "KeyError", raises=lambda: KeyError("customer"))
UNRESOLVED = Trouble(
    "unresolved", "unresolved", "no answer", "unresolved", run=_SILENCE, options={"reconcile": _failing_lookup}
)
UNCERTAIN = Trouble("uncertain", "uncertain", "no answer", "uncertain", tries=2, run=_SILENCE)
HANDLED = Trouble("handled", "uncertain", "no answer", "uncertain", tries=2, run=_SILENCE, options=_HANDLER)
UNSTORABLE = Trouble("unstorable", "proof-rejected", "object", "unresolved", run=object())
WAITING = Trouble("waiting", "waiting", stop="waiting", raises=lambda: RetryAfter(30 * DAY))
DECLINED = Trouble("declined", "permanent-failure", "card declined", run=_DECLINE, options={"permanent": DeclinedError})
CONTINUED = Trouble("continued", "continued-effect", "no answer", run=_SILENCE, options={"on_uncertain": "continue"})
UNMAILED = replace(FAILED, name="unmailed", is_mail=True)
SLOW = Trouble("slow", "slow", options={"provider": "payments"})

DELIVERED = Trouble("delivered", "", is_mail=True, options={"provider": "mail"})
UNANSWERED = replace(UNCERTAIN, name="unanswered", is_mail=True, options={"provider": "mail"})
DEFERRED = replace(
    UNMAILED, name="deferred", error="451", run=NotPerformed("451 try later"), options={"provider": "mail"}
)

# The service does something to the effect's key, or changes its own code, to bring these about.
CONFLICT = Trouble("conflict", "conflict", stop="conflict", options={"request": "9 euros"})
SHARED = Trouble("shared", "conflict", "audit", "conflict")
CORRUPT = Trouble("corrupt", "corrupt", stop="corrupt")
IN_FLIGHT = Trouble("in-flight", "in_flight", stop="in_flight")
ORPHANED = Trouble("orphaned", "orphaned", stop="orphaned", tries=2, run=_SILENCE)
SKIPPED = Trouble("skipped", "skipped", stop="skipped", tries=2, run=_SILENCE)
