"""Streams of events: appending them, reading them and computing their state.

An event is an `OperationRecord` in the log. These index tables of `journal._base.storage` follow from the log:

    IDENTITIES  each event, by stream, epoch and op_id
    STREAMS     the last sequence of each stream
    EPOCHS      the last record that has reset a stream or compacted it
    FLOORS      the compacted streams, sorted by how far they are compacted
    REPLICAS    the actor that owns each replica of a stream

These data tables are written explicitly:

    SNAPSHOTS   a stream's state at some sequence; only a cache until the stream is compacted
    CURSORS     the positions that readers have saved, which limit compaction
    DELETIONS   the payloads that a compaction still has to drop
    OUTBOX      events that an application's transaction has committed, and that are not in the log yet
    UNCHECKED   entries of `OUTBOX` that wait for a handle with their type, `validate` or `authorize`
    REFUSED     entries of `OUTBOX` that could not be appended
    TAGS        the events by values that the application derives from them; see `tags`

Consider `append("orders", order, op_id="7")`:

1. `schemas` encodes the order, and `append` commits it. The write requires that the event has no row in
   `IDENTITIES`, and that the stream's row in `EPOCHS` is unchanged. The store assigns the position and the sequence,
   and updates `IDENTITIES` and `STREAMS`.
2. If the row exists, nothing is written. An equal event gets the first result, and any other is a conflict.
3. `checks` compares `expected`, and runs the functions of `hooks`, in the same commit. From time to time, `snapshots`
   adds the new state to it, in `SNAPSHOTS`. With `replica=`, `checks` reads the row in `REPLICAS` or adds its
   record.
4. `reading` returns the event while its epoch is current. `load` applies it to the snapshot, if that is older, by way
   of `folding`.
5. A reader saves its position in `CURSORS`. Once all readers have passed the event, `compact` may record a new floor
   in `EPOCHS` and drop the payload, by way of `DELETIONS`. The row in `IDENTITIES` stays, so step 2 still applies.
6. `forget_events` may delete the event together with its row in `IDENTITIES`.

`multi_stream_append` takes the same steps for several streams in one write, and refuses the write if only some of its
IDs are new.
`importing` takes them for batches of events that bring their own times. It marks each in its `metadata`, so that
consumers pass it.

`enqueue` puts an event into `OUTBOX` instead. `outbox` later appends it as in step 1 and deletes the entry in the
same commit, or moves the entry to `REFUSED`. `restores` identifies the cursors that were lost in a restore. `streams`
derives a stream's epoch, floor and sequence from its rows.

This package does no I/O. For the lines that go to the service's logger, see `journal._ops.audit`.
"""
