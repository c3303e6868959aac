"""What is saved about a cursor, and which call may write it.

The saved cursors are in the table `CURSORS`. They keep the events after them from being compacted. These modules do no
I/O of their own:

    cursor_rows    one call's view of the row
    ownership      that view for a consumer, which one process at a time runs
    shared_cursor  that view for `recover`, which any number of processes call
    deferred       the events that still wait, although later ones have settled
    failures       what a failure stores and logs, and the delay after it
    delays         the `RetryAfter` that a stored failure remembers
    positions      where the cursor goes after a walk
    lag            the first event that a cursor has not reached, and waiting for it
"""
