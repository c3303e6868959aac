"""What the provider and the operator have done, and the rules that this must obey. It does not use the library."""

from dataclasses import dataclass, field
from enum import StrEnum


class ViolationError(AssertionError):
    """Raised when a history breaks a rule."""


class Kind(StrEnum):
    """What the provider of an effect offers against duplicates."""

    IDEMPOTENT = "idempotent"
    LOOKUP = "lookup"
    PLAIN = "plain"


class Response(StrEnum):
    """What the service receives from the provider."""

    DONE = "done"
    NOT_PERFORMED = "not-performed"
    DECLINED = "declined"  # a permanent failure
    TIMEOUT = "timeout"
    THROTTLED = "throttled"
    PENDING = "pending"  # The call goes on, and asks again.


@dataclass
class Event:
    """An event, and what has become of its effects.

    Attributes:
        kinds: The kind of each effect, in order.
        performed: The idempotency key of each effect that has happened.
        may_be_overtaken: Whether it was ever parked or declined, which lets its stream continue.
        timed_out: The idempotent effects that had a timeout since they were last resolved. No decline settles them.
        is_declined: Whether its last request failed permanently, and the operator has not resolved that.
        is_set_aside: Whether the operator has parked or dismissed it, and has not asked for a retry since.
        is_forbidden: Whether it has been set aside since before this shift, so that no attempt can be on its way.
        is_queued: Whether its retry was queued when a shift began, and it has not been declined or set aside since.
        is_held: Whether its retry was listed as failed when the shift began, and the operator has not acted since.
        is_erased: Whether its stream was erased. That dismisses it if it was parked or declined.
        is_blocking: Whether its last request has failed, and the operator has not acted on it since.
        not_before: The end of a delay that a consumer with several workers has stored for it, by the service's clock.
    """

    name: str
    stream: str
    position: int
    kinds: list[Kind]
    performed: list[str] = field(default_factory=list)
    timed_out: set[int] = field(default_factory=set)
    may_be_overtaken: bool = False
    is_declined: bool = False
    is_set_aside: bool = False
    is_forbidden: bool = False
    is_dismissed: bool = False
    is_queued: bool = False
    is_held: bool = False
    is_erased: bool = False
    is_blocking: bool = False
    not_before: int = 0

    @property
    def is_complete(self) -> bool:
        return len(self.performed) == len(self.kinds)

    def has_performed(self, step: int) -> bool:
        return step < len(self.performed)

    def note_action(self) -> None:
        """Forget what any action of the operator may change."""
        self.is_held = False
        self.is_blocking = False
        self.not_before = 0

    def set_aside(self) -> None:
        self.note_action()
        self.is_set_aside = True
        self.is_queued = False
        self.may_be_overtaken = True

    def revive(self) -> None:
        self.note_action()
        self.is_set_aside = False
        self.is_forbidden = False
        self.is_dismissed = False

    def ending(self) -> str:
        """Return how the event has ended, once the operator has repaired everything that the journal lists."""
        if self.is_complete:
            return "repaired" if self.may_be_overtaken else "in-order"
        if self.is_dismissed:
            return "dismissed"
        if self.is_erased and self.may_be_overtaken:
            return "erased"
        raise ViolationError(f"lost: {self}")


class Model:
    """The events of one history by position, and a line for each thing that happened.

    Attributes:
        doubts: Events that certainly count for the in-doubt limit of this shift's consumer.
    """

    def __init__(self) -> None:
        self.events: dict[int, Event] = {}
        self.trace: list[str] = []
        self.doubts: set[int] = set()

    def begin_shift(self, listed: dict[int, str]) -> None:
        """Take over the last action of each event that the journal lists as parked."""
        for event in self.events.values():
            event.is_forbidden = event.is_set_aside
            event.is_held = listed.get(event.position) == "failed" and not event.is_declined
            if listed.get(event.position) == "retry" and not event.is_declined:
                event.is_queued = True

    def check_request(self, event: Event, step: int, idempotency_key: str, now: int) -> None:
        """Raise if no kind of reader should have sent this request."""
        if event.is_forbidden or event.is_held:
            raise ViolationError(f"ran without a retry: {event}")
        if now < event.not_before:
            raise ViolationError(f"ran before the end of its delay: {event}")
        if event.has_performed(step):
            is_ignored = event.kinds[step] is Kind.IDEMPOTENT and event.performed[step] == idempotency_key
            if not is_ignored:
                raise ViolationError(f"duplicate: effect {step} of {event}")
        if step > len(event.performed):
            raise ViolationError(f"out of order: effect {step} of {event}")
        for earlier in self.events_through(event.stream, event.position - 1):
            if not (earlier.is_complete or earlier.may_be_overtaken):
                raise ViolationError(f"out of order: {event.name} before {earlier}")

    def check_retries_in_log_order(self, event: Event) -> None:
        """Check a request of `recover` or a single worker, for which a retry waits for all earlier ones."""
        for other in self._retries_before(event):
            if event.is_queued:
                raise ViolationError(f"retry out of order: {event.name} before {other}")

    def check_retries_in_stream_order(self, event: Event) -> None:
        """Check a request of a consumer with several workers, for which a retry blocks its own stream."""
        for other in self._retries_before(event):
            if other.stream == event.stream:
                raise ViolationError(f"retry out of order: {event.name} before {other}")

    def check_in_doubt_limit(self, event: Event, concurrency: int) -> None:
        """Check the very first request of an event, from a consumer with several workers."""
        self.doubts = {position for position in self.doubts if self.events[position].is_blocking}
        if len(self.doubts) >= 2 * concurrency:
            raise ViolationError(f"beyond the in-doubt limit: {event.name} after {sorted(self.doubts)}")

    def _retries_before(self, event: Event) -> list[Event]:
        earlier = [other for other in self.events.values() if other.position < event.position]
        return [other for other in earlier if other.is_queued and not other.is_complete]

    def events_through(self, stream: str, position: int) -> list[Event]:
        return [event for event in self.events.values() if event.stream == stream and event.position <= position]
