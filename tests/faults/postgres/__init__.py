"""Faults of real PostgreSQL servers and of the network that leads to them.

These tests cut messages short, end connections, suspend and partition clients, exhaust disks and connections, crash the
server, and fail over to a standby with or without the last commits.

Each effect must be delivered once, and a reader that follows the log must see exactly the final log (`audit.py`). If a
failover has lost commits, the journal must notice, and hold effects until an operator confirms the restore.
"""

import pytest

pytest.register_assert_rewrite("tests.faults.postgres.audit")
