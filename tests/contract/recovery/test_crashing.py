"""What remains of the failure that a consumer saves before it repeats an effect that may end its process."""

import sys
from collections.abc import Callable

import pytest

from journal import Intent, Journal, Retry
from journal.admin import Admin
from tests.support.threads import wait_until


def test_ordinary_failure_after_interruptions_is_not_stuck_while_retries_remain(
    open_journal: Callable[..., Journal],
) -> None:
    j = Journal(open_journal()._handle)  # `SystemExit` would end the event loop of the async adapter.
    j.append("reports", {}, op_id="huge")
    for _ in range(3):
        with pytest.raises(SystemExit):
            j.recover("exports", intents=lambda _: [Intent("export", sys.exit, idempotent="forever")])
    failing = [Intent("export", lambda: 1 / 0, idempotent="forever")]
    admin = Admin(j)

    with j.consumer("exports", intents=lambda _: failing, retry=Retry(attempts=100, initial=3600, maximum=3600)):
        wait_until(lambda: "ZeroDivisionError" in (admin.status().cursors[0].error or ""))

    assert not admin.status().cursors[0].is_stuck
