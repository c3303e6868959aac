"""Services that run in real processes, which a supervisor kills, suspends and cuts off from their database.

Each folder is a *workload*: a service, a campaign that chooses its faults, and the checks of the outcome. They share:

- `supervisor.py`, which starts, kills and restarts the service's processes, called *workers*.
- `faults.py`, which has the faults of a worker and of PostgreSQL.
- `provider.py`, which receives the effects and keeps the record that the checks trust.
- `site.py` and `crash_points.py`, which are a worker's view of all that.

The tests run short campaigns. For a long one, see `python -m tests.faults.chaos --help`.
"""
