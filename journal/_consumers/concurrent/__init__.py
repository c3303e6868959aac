"""A consumer that has several workers. A failure holds up only its own group, so the consumer is one endless walk.

`recovery.scheduling` chooses the events, and `recovery.settler` settles them. These modules connect both to the
journal, and each imports only from those below it:

    coordinator  builds the parts, and lets them act in turn
    operators    restores the waiting events, and follows what other calls have done to the cursor
    turns        starts and ends one attempt at an event
    saver        commits the cursor with the rows of its waiting events
    attempts     counts each event's failures, and chooses its delay
    feed         reads new events, and deferred ones again

Only the coordinator's generator calls them. A worker touches nothing but its own event, `Halts` and `Workers`.
"""
