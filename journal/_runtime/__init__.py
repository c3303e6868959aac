"""Threads and event loops: runs the generators of `journal._core` against a store.

`opening` opens the store for `open` and `open_async`, and lets `type_check` accept or refuse the declared types.
`sync_driver` and `async_driver` perform the core's requests, and `group_commit` combines concurrent writes.
`watcher` wakes the calls that wait for a commit.
`logs` writes the log lines. After a restore, `old_logs` reads them, and `lost_effects` finds those of each effect.

Everything that records or logs an outcome is imported before the journal opens, because a later import can fail.

This package may do I/O.
"""
