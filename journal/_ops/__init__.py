"""What a person or a scheduled job starts. `Admin`, `StoreAdmin`, the command line and the web pages are built on it.

    locations  creating, restoring, verifying, moving and migrating a journal that isn't open
    actions    changes, such as resolving an effect or parking an event
    reports    queries, such as the status, together with their advice
    checks     whether an action on a consumer is allowed, which also decides whether a report offers it
    restore    finding out what a restore has lost, and confirming it
    retention  compacting, pruning, forgetting and erasing
    audit      reading the service's logs, and comparing them with the journal

A service imports none of this until it uses `j.admin`, `j.store`, `journal.restore` or `journal.verify`. Only
`locations`, `audit` and parts of `restore` may do I/O.
"""
