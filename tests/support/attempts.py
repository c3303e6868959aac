"""What a simulated provider needs to know about an attempt, beyond `current_attempt()`."""

from journal._base.format.records import StoredEffectEvent
from journal._engine.runtime.singleflight import current_scope


def current_entry() -> StoredEffectEvent:
    """Return the event for which `run` or `reconcile` was called."""
    scope = current_scope.get()
    assert scope is not None
    assert scope.attempt is not None
    return scope.attempt.entry
