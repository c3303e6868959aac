"""Deterministic simulation of several processes that share a journal in memory.

A seed decides the order of threads and every fault: kills, lost and late requests, provider outages, restores and clock
jumps. Running a seed again repeats its failure exactly. In some histories of each workload, intents are bare: they have
no `idempotent`, `reconcile` or `on_uncertain`, and their provider doesn't deduplicate.

The checks don't use the library's decision tables. `audit.py` checks each effect's records and requests, `waiting.py`
checks cursors and the in-doubt limits, and `shop/` checks timers, compensations, giving up, repeats and commands.
`outages/` checks that healthy events don't wait for another provider's failures or slowness, and that naming a provider
doesn't starve its healthy tenants. `batches/` checks `recover` with `keep_going` against the providers' books.
`releases/` checks that a changed key never repeats an effect, and that a program which keeps its keys isn't stopped.
`backlogs.py` checks that an event which was read ahead gets no turn once an operator has parked or removed it.
`erasures.py` and `cancellations.py` check that no intent follows an erasure or a saga's cancellation in the log.
The planted bugs in `backlogs.py` and in each `bugs.py` show that these checks can fail.
"""
