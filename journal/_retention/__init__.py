"""Deleting old records. Nothing here may let an effect run again by accident.

    pruning      replaces old effects and steps with tombstones
    compaction   drops the old events of a stream
    forgetting   deletes old events with their IDs and effects, and leaves no tombstones
    event_holds  collects the reasons why `forgetting` has to keep an event
    dependents   finds the cursors and effects that still need an event
    deletion     builds the write that deletes a batch

`journal._retention.erasure` erases content.
"""
