"""Checks that an outage stays with its provider, on a clock that only advances while every thread is asleep.

`plans.py` chooses the providers and the orders, `delays.py` decides whether a healthy order has a reason to wait, and
`workload.py` runs a real consumer for them. The planted bugs are in `bugs.py`.
"""
