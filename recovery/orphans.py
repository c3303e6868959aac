"""Notices that a replay of an event no longer asks for an effect that an earlier turn has begun.

Such an effect is *orphaned*. Its key may have been renamed, or may contain a random value, and going on would then do
the same work again under a new key. An orphan stops its event in three cases:

1. It is unfinished, so that nothing would ever finish it. `Source.find_orphan` finds those.
2. An effect with a new key is about to take its place, for example because "charge" was renamed to "pay".
   `find_replaced` decides that.
3. It may have happened, but is in `EventWork.left_out`, because an effect before it has now failed permanently.

If a finished effect disappears and no new key takes its place, it has simply been removed from the code. That doesn't
stop the event.
"""

from __future__ import annotations

from typing import Final

from recovery.intents import Stop
from recovery.requests import Steps
from recovery.source import C, E, EffectEnding, EventWork, Source
from recovery.stops import new_stop

_UNFINISHED: Final = (
    "it is unfinished, but intents no longer returns it. Return it for each event where it has a record"
)
_LEFT_OUT: Final = (
    "an earlier effect of its event has now failed permanently, so nothing will finish this one. "
    "Check the provider's records, and resolve it"
)
_REPLACED: Final = (
    "{producer} no longer returns it, but returns keys that are new to this event: {keys}. If one of them is the same "
    "effect, return the old key in its place for each event where that has a record. Only if none of them repeats it, "
    "keep returning the old intent too"
)
# We can't look ahead in a generator, whose later code may need the result of the effect that it has just yielded.
_PRECEDED: Final = (
    "{producer} has yielded the new key {keys} before it. If you have renamed this effect, yield the old key in its "
    "place for each event where that has a record. If you've added an effect in front, yield it after the old ones for "
    "those events. If you've removed this effect, and no other one repeats it, keep yielding the old intent for them"
)
_KEYS_MAX: Final = 10
"""How many new keys an error lists, so that its advice isn't cut off when it's stored."""


def check_sequence(source: Source[C, E], work: EventWork[C, E]) -> Steps[Stop | None]:
    """Return a `Stop` if an unfinished effect is missing from an event's list, unless a handler may still return it.

    For example, a charge fails permanently, and the process dies while running the cancellation that its
    `on_permanent_failure` returned. After the restart, that cancellation isn't in the list from `intents`, but it
    will turn up when the handler is called again. If the handler has been removed, the `Stop` reports that instead.
    """
    orphan = yield from stop_at_unfinished(source, work)
    if orphan is None:
        return None
    has_new_effect = False
    with_new_keys = []
    for effect in work.effects[len(work.outcomes) :]:
        status = yield from effect.read_status()
        if not isinstance(status, EffectEnding):
            has_new_effect = has_new_effect or status.is_new
            if status.has_new_key:
                with_new_keys.append(effect)
        elif status.name == "conflict":  # The handler was removed, which explains the orphan.
            return new_stop(work.committed, effect.intent.key, "conflict", status.error, effect.provider)
        elif status.name == "failed":  # Likewise, a command's `on_refused` was removed.
            return new_stop(work.committed, None, "failed", status.error)
        elif status.name == "handled":
            # If this event recorded the failure, it had finished all the effects before it, so the unfinished effect
            # must come from the handler. If another event or consumer recorded the failure, we can't conclude that: a
            # new effect earlier in the list could be the orphan under another key.
            return orphan if status.is_foreign and has_new_effect else None
    # Report a possible rename first, or someone who has removed the unfinished step on purpose could overlook it.
    if with_new_keys and (replaced := stop_at_replaced(source, work, with_new_keys[0])):
        return replaced
    return orphan


def stop_at_replaced(source: Source[C, E], work: EventWork[C, E], new: E) -> Stop | None:
    """Return a `Stop` if the effect `new` would take the place of an effect that the event has already begun."""
    key = find_replaced(work)
    if key is None:
        return None
    return source.stop_at_orphan(work.committed, key, _explain(work, key, new))


def stop_at_unfinished(source: Source[C, E], work: EventWork[C, E], new: E | None = None) -> Steps[Stop | None]:
    """Return a `Stop` if the event has an unfinished orphan. `new` is the effect that is about to start."""
    key = yield from source.find_orphan(work)
    if key is None:
        return None
    return source.stop_at_orphan(work.committed, key, _explain(work, key, new))


def may_be_replaced(work: EventWork[C, E]) -> bool:
    """Return whether an effect that an earlier turn has begun is missing from this turn's effects so far."""
    return not _asked_for(work).issuperset(each.encoded_key for each in work.begun)


def find_replaced(work: EventWork[C, E]) -> bytes | None:
    """Return the encoded key of the begun effect that the event's next effect would replace, or `None`.

    Call this when the next effect has a new key. For example, if an earlier turn began "reserve" and "charge", and this
    turn asks for "reserve" and "pay", the result is the key of "charge".

    Once the replay has caught up with the earlier turns, this empties `work.begun`, which ends the check for this turn.
    """
    passed = [effect.encoded_key for effect in work.effects[: len(work.outcomes)]]
    asked_for = _asked_for(work)
    indexes = {each.encoded_key: index for index, each in enumerate(work.begun)}
    missing = []
    for each in work.begun:
        if each.encoded_key not in asked_for:
            missing.append(each.encoded_key)
        elif each.is_handled and each.encoded_key not in work.handled_keys:  # Its handler began the rest.
            break

    # Find the last effect that the replay has passed, as an index into `work.begun`. That isn't always the highest
    # index among the passed effects, because a release may have inserted a step in front, which was then begun last.
    reached = next((indexes[key] for key in reversed(passed) if key in indexes), -1)
    if next_missing := next((key for key in missing if indexes[key] > reached), None):
        return next_missing
    ahead = asked_for.difference(passed, work.left_out)
    if ahead.isdisjoint(indexes):  # The replay has caught up, so each new key from here on is only the next step.
        work.begun = ()
        return None
    return next(iter(missing), None)


def _explain(work: EventWork[C, E], encoded_key: bytes, new: E | None) -> str:
    """Say why an orphan stops its event, and what to do. `new` is the effect that was about to start, if any."""
    if encoded_key in work.left_out:
        return _LEFT_OUT
    if new is None:
        return _UNFINISHED
    if work.iterator is not None:
        return _PRECEDED.format(producer=work.producer, keys=repr(new.intent.key))
    # Name all the new keys. The first may be an inserted step, and a later one the renamed effect. Someone who only saw
    # the first would add the old intent back, and the renamed effect would then run a second time.
    begun = {each.encoded_key for each in work.begun}
    keys = [repr(each.intent.key) for each in work.effects[len(work.outcomes) :] if each.encoded_key not in begun]
    if len(keys) > _KEYS_MAX:
        keys[_KEYS_MAX:] = ["..."]
    return _REPLACED.format(producer=work.producer, keys=", ".join(keys))


def _asked_for(work: EventWork[C, E]) -> set[bytes]:
    return {*work.left_out, *(effect.encoded_key for effect in work.effects)}
