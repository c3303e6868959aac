"""Keeps effects from running twice after a restore from a backup has lost their records.

The service's log files may still show those effects. Each one that they show is a *logged call*.

    logged_effects   stores a row for each logged call, until the journal has its outcome again
    lost_attempts    checks whether an effect may have run in the lost period
    changes          checks whether repeated work has the content that the logs show

`journal._effects.after_restore.rules` makes the decisions, from the facts that these modules read.
"""
