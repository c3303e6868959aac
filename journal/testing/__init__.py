"""Tools for testing code that uses a journal.

Start with `crash_points`. It kills your service at every crash point, restarts it, and reports duplicated and lost effects.
"""

from journal.testing.clock import ManualClock, fast_forward
from journal.testing.crashes import after_crash, crash_points
from journal.testing.recipient import FakeRecipient, Recipient
from journal.testing.report import CrashReport, Violation

__all__ = [
    "CrashReport",
    "FakeRecipient",
    "ManualClock",
    "Recipient",
    "Violation",
    "after_crash",
    "crash_points",
    "fast_forward",
]
