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


class Answer(StrEnum):
    """What the service receives from the provider."""

    DONE = "done"
    NOT_PERFORMED = "not-performed"
    REFUSED = "refused"
    TIMEOUT = "timeout"
    PENDING = "pending"  # The call goes on, and asks again.


@dataclass
class Event:
    """An event, and what has become of its effects.

    Attributes:
        kinds: The kind of each effect, in order.
        performed: The idempotency key of each effect that has happened.
        may_be_overtaken: Whether it was ever skipped or refused, which lets its stream continue.
        is_refused: Whether its last request was refused, and the operator has not answered that.
        is_set_aside: Whether the operator has skipped or dismissed it, and has not asked for a retry since.
        is_forbidden: Whether it has been set aside since before this shift, so that no attempt can be on its way.
        is_queued: Whether its retry was queued when a shift began, and it has not been refused or set aside since.
        is_excused: Whether compaction deleted it as an unanswered refusal, which is a stated limit.
    """

    name: str
    stream: str
    position: int
    kinds: list[Kind]
    performed: list[str] = field(default_factory=list)
    may_be_overtaken: bool = False
    is_refused: bool = False
    is_set_aside: bool = False
    is_forbidden: bool = False
    is_dismissed: bool = False
    is_queued: bool = False
    is_excused: bool = False

    @property
    def is_complete(self) -> bool:
        return len(self.performed) == len(self.kinds)

    def has_performed(self, step: int) -> bool:
        return step < len(self.performed)

    def set_aside(self) -> None:
        self.is_set_aside = True
        self.is_queued = False
        self.may_be_overtaken = True

    def revive(self) -> None:
        self.is_set_aside = False
        self.is_forbidden = False
        self.is_dismissed = False

    def ending(self) -> str:
        """Return how the event has ended, once the operator has repaired everything that the journal lists."""
        if self.is_complete:
            return "repaired" if self.may_be_overtaken else "in-order"
        if self.is_dismissed:
            return "dismissed"
        if self.is_excused:
            return "compacted-refusal"
        raise ViolationError(f"lost: {self}")


class Model:
    """The events of one history by position, and a line for each thing that happened."""

    def __init__(self) -> None:
        self.events: dict[int, Event] = {}
        self.trace: list[str] = []

    def begin_shift(self, queued: list[int | None]) -> None:
        for event in self.events.values():
            event.is_forbidden = event.is_set_aside
            if event.position in queued and not event.is_refused:
                event.is_queued = True

    def check_request(self, event: Event, step: int, idempotency_key: str) -> None:
        """Raise if the service should not have sent this request."""
        if event.is_forbidden:
            raise ViolationError(f"ran without a retry: {event}")
        if event.has_performed(step):
            is_ignored = event.kinds[step] is Kind.IDEMPOTENT and event.performed[step] == idempotency_key
            if not is_ignored:
                raise ViolationError(f"duplicate: effect {step} of {event}")
        if step > len(event.performed):
            raise ViolationError(f"out of order: effect {step} of {event}")
        for earlier in self.events_through(event.stream, event.position - 1):
            if not (earlier.is_complete or earlier.may_be_overtaken):
                raise ViolationError(f"out of order: {event.name} before {earlier}")
        if event.is_queued:
            for other in self.events.values():
                if other.position < event.position and other.is_queued and not other.is_complete:
                    raise ViolationError(f"retry out of order: {event.name} before {other}")

    def events_through(self, stream: str, position: int) -> list[Event]:
        return [event for event in self.events.values() if event.stream == stream and event.position <= position]
