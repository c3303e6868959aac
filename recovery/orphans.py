"""Notices that a replay of an event no longer asks for an effect that an earlier turn has begun.

Such an effect is *orphaned*. Its key may have been renamed, or may contain a random value, and going on would then do
the same work again under a new key. An orphan stops its event in three cases:

1. It is unfinished, so that nothing would ever finish it. `Source.find_orphan` finds those.
2. An effect with a new key is about to take its place. `find_replaced` decides that.
3. It may have happened, but is in `EventWork.left_out`, because an effect before it has now failed permanently.

A finished effect whose place nothing takes has simply been removed, and stops nothing.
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
    """Return the stop at an unfinished effect that a sequence lacks, or `None` if a handler may return it.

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
            # The event's own failure shows that it had finished all earlier effects. Another caller's failure
            # doesn't, and a new effect before it could then be the orphan under another key.
            return orphan if status.is_foreign and has_new_effect else None
    # Report a possible rename first, or someone who has removed the unfinished step on purpose could overlook it.
    if with_new_keys and (replaced := stop_at_replaced(source, work, with_new_keys[0])):
        return replaced
    return orphan


def stop_at_replaced(source: Source[C, E], work: EventWork[C, E], new: E) -> Stop | None:
    """Return the stop at a begun effect whose place the new key of an effect would take, if there is one."""
    key = find_replaced(work)
    if key is None:
        return None
    return source.stop_at_orphan(work.committed, key, _explain(work, key, new))


def stop_at_unfinished(source: Source[C, E], work: EventWork[C, E], new: E | None = None) -> Steps[Stop | None]:
    """Return the stop at an unfinished orphan, if there is one. `new` is the effect that is about to start."""
    key = yield from source.find_orphan(work)
    if key is None:
        return None
    return source.stop_at_orphan(work.committed, key, _explain(work, key, new))


def may_be_replaced(work: EventWork[C, E]) -> bool:
    """Return whether an event's effects lack one that it has begun."""
    return not _asked_for(work).issuperset(each.encoded_key for each in work.begun)


def find_replaced(work: EventWork[C, E]) -> bytes | None:
    """Return the encoded key of the effect whose place the event's next effect would take, if that has a new key.

    Once the replay has caught up with the earlier turns, this empties `work.begun`, which ends the check for this turn.
    """
    passed = [effect.encoded_key for effect in work.effects[: len(work.outcomes)]]
    asked_for = _asked_for(work)
    indexes = {each.encoded_key: index for index, each in enumerate(work.begun)}
    missing = []
    for each in work.begun:
        if each.encoded_key not in asked_for:
            missing.append(each.encoded_key)
        elif each.is_handled and each.encoded_key not in work.handled_keys:  # The later ones are its handler's.
            break

    # The replay has got as far as this effect. It isn't always the latest one, because a release may have inserted a
    # step in front, which was then begun last.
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
    # Name all of them. The first may be an inserted step, and keeping the old intent would then let a renamed one run.
    begun = {each.encoded_key for each in work.begun}
    keys = [repr(each.intent.key) for each in work.effects[len(work.outcomes) :] if each.encoded_key not in begun]
    if len(keys) > _KEYS_MAX:
        keys[_KEYS_MAX:] = ["..."]
    return _REPLACED.format(producer=work.producer, keys=", ".join(keys))


def _asked_for(work: EventWork[C, E]) -> set[bytes]:
    return {*work.left_out, *(effect.encoded_key for effect in work.effects)}
