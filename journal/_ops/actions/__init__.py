"""An operator's changes to effects, consumers and timers.

These modules do no I/O of their own. Their generators yield requests, which `journal._engine.runtime` performs.

    resolution  resolves or clears an effect
    consumers   retries, pauses or resumes a consumer, parks or dismisses its event, and moves or deletes its cursor
    streams     dismisses a consumer's waiting events in one stream, or resends them
    timers      cancels a timer
    duplicates  acknowledges an effect that has happened twice
    losses      acknowledges the effects that are missing since a restore
"""
