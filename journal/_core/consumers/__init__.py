"""Readers that keep their place in the log with a cursor, and act on each operation after it.

`recover` is `Journal.recover`. It chooses the operations, and gives them to `recovery.walker`, which has the rules for
their order and for stopping. The walker settles each effect through `planned`, which calls the effect protocol.

These tables of `journal._store` are involved:

    CURSORS  the saved cursors, which keep the operations after them from being compacted
    PASSED   the effects that `on_unresolved="pass"` has left undone, by the position of their operation
"""
