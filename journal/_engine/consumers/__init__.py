"""Readers that keep their place in the log with a cursor, and act on each event after it.

A *walk* is one pass over the events after a position, which settles each of them. A *round* is one iteration of a
reader's main loop: it handles unread events and advances the cursor, after which the reader saves, waits or retries.

Each public call has a module here:

    recover_entry   `recover`: checks the options, and chooses one of the next three
    recover         `recover` with a position: one walk of `recovery.walker`
    named_recovery  `recover` with a name: `rounds` until the first stop, on a cursor without an owner
    batch           `recover` with `keep_going`: owns the cursor, and runs the walk of `concurrent` until it is idle
    consume         `consumer`: `rounds` with one worker, and otherwise the endless walk of `concurrent`
    project         `projection`: each round applies one of the `pages` to a read model

For the last two, `loop` owns the cursor, waits for events and retries a failed round, until `control` stops it.
`results` implements `Journal.result`, with which an event's code reads the outcome of an earlier effect.

This package does no I/O of its own. Its generators yield requests, which `journal._engine.runtime` performs.

Each folder imports only from those below it:

    concurrent  the consumer whose failures block only their own streams
    events      reads events, and calls the effect protocol
    repairs     what park, retry, dismiss, move and resolve store
    progress    what is saved about a cursor, and which call may write it
"""
