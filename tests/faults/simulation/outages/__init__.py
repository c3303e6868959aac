"""Checks that an outage stays with its provider, on a clock that only advances while every thread is asleep.

`plans.py` chooses the providers and the orders, and `workload.py` runs a real consumer for them. The checks only know
what the providers see (`traffic.py`), and nothing of the scheduler's state:

    delays    another provider's failures or slowness don't delay an order
    twins     naming a provider doesn't lose more mails, or starve its healthy tenants, a retry or a payment
    restarts  a generator isn't restarted when its effect has just succeeded
    limits    the consumer keeps to its slots, and a dead gateway doesn't use up the texts

The planted bugs are in `bugs.py`.
"""
