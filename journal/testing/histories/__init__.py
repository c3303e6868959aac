"""`explore`, which runs a test of the application's process in every history with a few surprises.

A *history* is one run of the test, on a new journal in memory. The possible surprises are numbered as they come up, and
the history's *plan* lists the numbers of those that happen. Because the test is deterministic, a plan that is one
surprise longer behaves in the same way up to that surprise. That is how the search reaches every history.

    search     `explore`: runs each plan, shortest first
    work       `Work`: runs the consumers, and plays the operator
    replays    checks that `intents` takes the same path each time
    network    makes effects and lookups fail
    bugs       tells a bug in an effect from the failure of its provider
    meanwhile  calls the test's own functions, and fires timers, in the middle of the work
    history    the state that the others share: the plan, the story so far, and the way to call the application

These modules drive the journal only through its public API.
"""
