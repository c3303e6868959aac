"""The primitives that all of the journal's rules are built from.

    holds       tells which streams and consumers a restore holds
    requests    the requests that a rule yields instead of doing I/O, and the `Context` of a handle
    rows        reads many rows, and joins several writes into one
    validation  checks the arguments of public methods

This package does no I/O. The drivers in `journal._engine.runtime` perform its requests.
"""
