"""What the reports for operators read while many events of a consumer wait."""

import math
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

import journal
from journal.contrib.prometheus import JournalCollector
from tests.integration.ui.support import mounted
from tests.support.cli import run
from tests.support.stubs import Stub
from tests.support.tenants import BY, EAGER, PATIENT, Tenants
from tests.support.threads import wait_until

Measure = Callable[[Path], dict[str, int]]


@pytest.fixture
def measure(monkeypatch: pytest.MonkeyPatch, lmdb_reads: Counter[str]) -> Measure:
    """Return a function that counts the reads and the rows of each report."""
    # The collector caches its counts if they were slow to read, which depends on the machine.
    monkeypatch.setattr("journal.contrib.prometheus._UNCACHED_SECONDS_MAX", math.inf)

    def work_of(report: Callable[[], object]) -> int:
        lmdb_reads.clear()
        assert report()
        return lmdb_reads.total()

    def measure(location: Path) -> dict[str, int]:
        found = {"command": work_of(lambda: run("status", location).exit_code in (0, 1))}
        with journal.open(location, create=True) as j, mounted(j) as client:
            j.admin.status()  # A service keeps its handle, and so reads each action only once.
            registry = CollectorRegistry()
            registry.register(JournalCollector(j))
            found["status"] = work_of(j.admin.status)
            found["overview"] = work_of(lambda: client.get("").is_success)
            found["scrape"] = work_of(lambda: list(registry.collect()))
        return found

    return measure


def fail_streams(location: Path, numbers: range, kind: str) -> None:
    """Let further streams fail, so that `numbers.stop` are blocked."""
    with journal.open(location, create=True) as j:
        tenants = Tenants(j)
        names = [f"t{number}" for number in range(numbers.stop)]
        error = TimeoutError("no answer") if kind == "in doubt" else journal.NotPerformed("down")
        tenants.errors = dict.fromkeys(names, error)
        tenants.deleted = set(names) if kind == "intents" else set()
        tenants.append(*(f"t{number}-1" for number in numbers))
        with tenants.running(retry=EAGER):
            tenants.wait_for(blocked=numbers.stop)


@pytest.mark.parametrize("kind", ["not performed", "in doubt", "intents"])
def test_reports_read_a_bounded_part_of_the_failing_streams(tmp_path: Path, measure: Measure, kind: str) -> None:
    with journal.open(
        tmp_path, create=True
    ) as j:  # A status searches the last 1,024 records, so the log must have as many.
        j.append_all("old", [(str(number), {}) for number in range(1_024)])
        j.recover("hooks", intents=lambda _: [])
    work = []
    for numbers in (range(10), range(10, 280), range(280, 560)):
        fail_streams(tmp_path, numbers, kind)
        work.append(measure(tmp_path))
    few, many, more = work

    assert max(more[name] / few[name] for name in few) < 10
    # A scrape also counts the rows of the whole journal.
    assert max(more[name] - many[name] for name in few if name != "scrape") < 20


def test_reports_read_neither_the_events_behind_a_stream_nor_their_dismissals(tmp_path: Path, measure: Measure) -> None:
    count = 3_000
    with journal.open(tmp_path, create=True) as j:
        tenants = Tenants(j)
        tenants.fail("ann")
        j.append_all("ann", [(f"ann-{number}", {}) for number in range(count)])
        with tenants.running():
            tenants.wait_for(blocked=1, deferred=count)
    waiting = measure(tmp_path)
    with journal.open(tmp_path) as j:
        tenants = Tenants(j)
        tenants.fail("ann")  # Otherwise the consumer would send some events before they are dismissed.
        with tenants.running():
            # A consumer retries at its start, and an event can't be dismissed while its effect is running.
            wait_until(lambda: tenants.status().waiting[0].attempts == 2)
            assert j.admin.dismiss_stream("hooks", "ann", **BY).events == count
            tenants.catch_up()
        assert len(tenants.status().actions) == 1_000
    dismissed = measure(tmp_path)

    assert max(waiting["command"], waiting["status"], waiting["overview"]) < 500
    assert max(dismissed["status"], dismissed["overview"]) < 500
    assert dismissed["command"] < 1.5 * count


def lose_mails(location: Path, count: int) -> None:
    """Let every second of twice `count` further mails time out, behind an event that keeps the cursor before them."""

    def mails(event: journal.Committed) -> list[journal.Intent]:
        errors = {"lost": TimeoutError("no answer"), "blocked": journal.NotPerformed("no such mailbox")}
        send = Stub(errors.get(event.data))
        return [journal.Intent(event.effect_key("mail"), send, idempotent=False, on_uncertain="continue")]

    with journal.open(location, create=True) as j:
        j.append("gone", "blocked", op_id="order")
        fates = ["lost", "sent"] * count
        last = j.append_all("orders", [(f"{count}-{number}", fate) for number, fate in enumerate(fates)])[-1]
        # Unlike a consumer, these calls don't pause after each timeout.
        j.save_cursor("mails", last.position - len(fates))
        while j.recover("mails", intents=mails).stopped:
            pass
        j.save_cursor("mails", 0)
        with j.consumer("mails", intents=mails, retry=PATIENT, concurrency=8):
            j.wait_for_cursor("mails", last.position, only=True, timeout=120)
        assert (j.admin.status().needs_operator, j.admin.consumers()[0].blocked_groups) == (False, 1)


def test_reports_only_scan_the_continued_effects(tmp_path: Path, measure: Measure) -> None:
    lose_mails(tmp_path, 260)
    few = measure(tmp_path)
    lose_mails(tmp_path, 300)
    many = measure(tmp_path)

    rows_per_effect = {name: (many[name] - few[name]) / 300 for name in few}
    assert rows_per_effect["status"] < 1.1
    assert max(rows_per_effect["command"], rows_per_effect["overview"]) < 2.1
