"""Keeps effects from running twice after a restore from a backup has lost their records.

The service's log files may still show those effects. Each one that they show is a *logged effect*.

    logged_effects   stores a row for each logged effect, until the journal has its outcome again
    lost_attempts    checks whether an effect may have run in the lost period
    changes          checks whether repeated work has the content that the logs show

`rules` makes the decisions, from the facts that these modules read. None of them does any I/O of its own.
"""
