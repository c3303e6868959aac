"""Helpers of the tests of `forget_events`."""

from datetime import timedelta
from typing import Any

from journal import Journal
from journal.values import ForgottenEvents

DAY = 86_400 * 10**9
PERIOD = timedelta(days=2)
LONGER = 3 * DAY


def catch_up(j: Journal) -> None:
    j.save_cursor("reader", j.head())


def forget(j: Journal, prefix: str = "mail/", **options: Any) -> ForgottenEvents:
    result = j.store.forget_events(prefix, older_than=PERIOD, **options)
    assert list(j.store.verify()) == []
    return result


def why_kept(j: Journal, prefix: str = "mail/", **options: Any) -> str:
    """Check that nothing is deleted, and return the only reason."""
    result = forget(j, prefix, **options)
    assert result.events == 0
    (reason,) = result.kept
    return reason
