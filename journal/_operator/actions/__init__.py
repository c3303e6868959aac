"""An operator's changes to consumers, timers and duplicates, and erasure.

erasure       removes content on request, and keeps the IDs and keys
consumers     retries a consumer, skips its event, and moves or deletes its cursor
streams       gives up a consumer's waiting events in one stream, or resends them
timers        cancels a timer
duplicates    acknowledges an effect that has happened twice
losses        acknowledges the effects that are missing since a restore
"""
