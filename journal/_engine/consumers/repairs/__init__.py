"""What an operator's actions store for a cursor, so that its consumer follows them.

The actions themselves are in `journal._ops.actions`. These modules do no I/O of their own:

    cursor_actions  the numbered rows of park, retry, dismiss and move, in the table `CURSOR_ACTIONS`
    known_actions   a running consumer's view of those rows
    resolutions     wakes a consumer, or lists its event as parked, when one of its effects is resolved
    set_aside       finds the park or the dismissal that also stops the later versions in a stream
"""
