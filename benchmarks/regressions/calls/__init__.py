"""The CPU time of single calls, compared with an earlier version."""
