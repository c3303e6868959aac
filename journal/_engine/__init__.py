"""What a running service executes. Nothing here imports `journal._ops`.

    runtime    threads and event loops, which perform the requests of the packages below
    logging    the lines that go to the service's logger
    evolution  the check for unsafe changes to event types
    consumers  `recover`, `consumer` and `projection`
    commands   `execute` and its `Transaction`
    timers     setting and firing timers
    effects    running one effect or step, and recording its outcome
    log        the log of events: streams, reducers, tags and the outbox

`log` and `effects` are the heart of the library, together with the top-level package `recovery`. Only `runtime` and
`logging` may do I/O.
"""
