"""An effect without a `run_timeout` whose process no longer responds, as after its container was killed."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry
from tests.integration.ui.support import mounted
from tests.support.cli import printed_command, run
from tests.support.postgres import sql, wait_for_row
from tests.support.stubs import Stub
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres

RETRY = Retry(stuck_after=1_000_000, initial=0.01, maximum=0.05)
PROCESS = "shop-7f9c:1 began"
KILLED_DURING_THE_CHARGE = """
import os, sys
import journal

j = journal.open(sys.argv[1], create=True, grace=0, run_timeout={run_timeout})
j.append("order-1", "placed", op_id="place")
j.recover(0, intents=lambda _: [journal.Intent("charge", lambda: os._exit(9), reconcile=lambda: None)])
"""


@pytest.fixture
def j(postgres_url: str, request: pytest.FixtureRequest) -> Iterator[Journal]:
    """Return a handle of a journal whose charge was begun an hour ago, by a process in another container."""
    program = KILLED_DURING_THE_CHARGE.format(run_timeout=getattr(request, "param", None))
    assert subprocess.run([sys.executable, "-c", program, postgres_url], check=False).returncode == 9
    sql(postgres_url, "UPDATE heartbeats SET host = 'shop-7f9c', pid = 1, seen_at = seen_at - interval '1 hour'")
    sql(postgres_url, "UPDATE receipts SET at = at - 3600e9")  # A commit counts as a heartbeat.
    wait_for_row(postgres_url, "SELECT 1 FROM owners WHERE status = 'silent'")  # So does the start of the server.
    with journal.open(postgres_url, create=True, grace=0) as j:
        yield j


class Shop:
    def __init__(self, lookup_error: Exception) -> None:
        self.charge = Stub("ch_1")
        self.lookup = Stub(lookup_error)

    def intents(self, _event: Committed) -> list[Intent]:
        return [Intent("charge", self.charge, reconcile=self.lookup)]


@pytest.mark.parametrize("concurrency", [1, 4])
def test_status_names_the_process_and_a_command_that_ends_the_wait(
    j: Journal, postgres_url: str, concurrency: int
) -> None:
    shop = Shop(NotPerformed("no such charge"))
    with j.consumer("shop", intents=shop.intents, start="beginning", retry=RETRY, concurrency=concurrency):
        wait_until(lambda: j.admin.status().cursors and j.admin.status().cursors[0].is_stuck)
        output = run("status", postgres_url).stdout
        assert PROCESS in " ".join(output.split())
        assert shop.charge.count == 0

        assert run(*printed_command(output, "store owners retire")).exit_code == 0
        j.wait_for_cursor("shop", 1)

    assert (shop.charge.count, j.admin.status().needs_operator) == (1, False)


@pytest.mark.parametrize("lookup_error", [NotPerformed("no such charge"), ConnectionError("the lookup is down")])
def test_stop_and_status_name_the_process_beside_the_error_of_the_lookup(j: Journal, lookup_error: Exception) -> None:
    stop = j.recover("shop", intents=Shop(lookup_error).intents, start="beginning").stopped

    (cursor,) = j.admin.status().cursors
    assert all(part in str(stop) for part in (PROCESS, "journal store owners retire", str(lookup_error)))
    assert PROCESS in str(cursor.error)
    assert ("the lookup is down" in str(cursor.error)) == isinstance(lookup_error, ConnectionError)


def test_effect_without_a_consumer_does_not_read_as_running(j: Journal, postgres_url: str) -> None:
    shown = run("show", postgres_url, "charge").stdout
    with mounted(j) as client:
        page = client.get("/effect", params={"key": '"charge"'}).text

    command = printed_command(shown, "store owners retire")
    assert command == printed_command(run("status", postgres_url).stdout, "store owners retire")
    assert command[-1] in page
    assert "An attempt is running" not in shown + page


@pytest.mark.parametrize("j", [600], indirect=True)
def test_effect_with_a_run_timeout_only_waits(j: Journal) -> None:
    stop = j.recover("shop", intents=Shop(NotPerformed("no such charge")).intents, start="beginning").stopped

    assert stop is not None
    assert stop.retry_at is not None
    assert "retire" not in str(stop)
    assert not j.admin.status().needs_operator
