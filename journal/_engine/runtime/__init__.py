"""Threads and event loops: runs the generators of the journal's rules against a store.

`opening` opens the store for `open` and `open_async`, and lets `type_check` accept or refuse the declared types.
`sync_driver` and `async_driver` perform the rules' requests, and `group_commit` combines concurrent writes.
`crew` shares threads and commits among the events that `sync_driver` runs concurrently.
`watcher` wakes the calls that wait for a commit.
`handle` has the state of an open journal, and `options` and `paths` check the arguments that it was opened with.
`background_writes` commits what a storage error or a failover has left behind.

Everything that records or logs an outcome is imported before the journal opens, because a later import can fail.

This package may do I/O.
"""
