"""What an operator can see and change. `Admin`, the command line and the web pages are built on it.

    actions  changes, such as resolving an effect or parking an event
    reports  queries, such as the status, together with their advice

This package does no I/O. Erasure is in `journal._retention`, and confirming a restore is in `journal._restore`.
"""
