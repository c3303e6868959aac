"""Deleting old records and erasing content, without ever letting an effect run again by accident.

    pruning       replaces old effects and steps with tombstones
    compaction    drops the old events of a stream, or resets it
    erasure       removes content on request, and keeps the IDs and keys
    forgetting    deletes old events with their IDs and effects, and leaves no tombstones
    keep_reasons  has the journal-wide reasons to keep an event; `forgetting` adds those that it reads for each batch
    dependents    finds the cursors and effects that still need an event; `forgetting` mostly uses `keep_reasons`
    history       reads the records that belong to one effect or event
    deletion      builds the write that deletes a batch

This package does no I/O.
"""
