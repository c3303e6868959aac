"""The workload of generated applications that combine features.

`generator.py` makes an application as data, and `source.py` renders it as Python. `world.py` runs that source, while
`rules.py` and `events.py` check the invariants. `equivalences.py` runs it again with a change, and `campaign.py`
reduces the failures.
"""
