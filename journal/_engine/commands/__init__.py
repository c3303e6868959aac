"""Commands: functions that load states and append events, in one commit and once for each key.

    execution      runs a command with its `Transaction`, and runs it again after a conflict
    foreseen       stores a command's event together with the preceding effect's outcome
    lost_commands  refuses another command under the key of one that a restore has lost
    timers         `Journal.schedule` and `Journal.cancel_timers`, the two commands that the library itself defines

This package does no I/O.
"""
