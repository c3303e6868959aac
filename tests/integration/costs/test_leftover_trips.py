"""Round trips on PostgreSQL of the reports and pages that list what a consumer or a list has left."""

import journal
from journal import Intent
from journal.ui.listing import read_status
from journal.ui.remedies import fingerprint
from tests.integration.ui.support import mounted

LEFT = 50
TRIPS_MAX = 70
BY = {"actor": "ann", "reason": "later"}


def fail(number):
    """Reject every other effect. The others may have happened."""
    raise ValueError("declined") if number % 2 else TimeoutError("no answer")


def charge(event):
    return [Intent(event.effect_key("charge"), lambda: fail(event.data), idempotent=False, permanent=ValueError)]


def push(row):
    return [Intent(("push", row.id), lambda: fail(row.data), idempotent=False, permanent=ValueError)]


def recover(j):
    return j.recover("worker", intents=charge, start="beginning", concurrency=32, keep_going=True)


def run_rows(j):
    return j.run_rows("crm", {f"row-{number}": number for number in range(LEFT)}, intents=push, concurrency=32)


def costly_pages(j, counts, *paths):
    """Return the trips of the pages that take too many, among some paths and the confirmation of a remedy."""
    status = read_status(j.admin, {})
    problem = next(each for each in status.problems if each.remedies)
    trips = {}
    with mounted(j, allow_writes=True) as client:
        for path in (*paths, f"remedy?remedy={fingerprint(status, problem, problem.remedies[0])}"):
            counts.clear()
            client.get(path).raise_for_status()
            trips[path] = counts["trips"]
    return {path: count for path, count in trips.items() if count > TRIPS_MAX}


def test_leftovers_of_a_consumer_share_their_round_trips(postgres_url, counts):
    with journal.open(postgres_url, create=True) as j:
        j.append_across((f"order-{number}", "paid", number) for number in range(LEFT))
        recover(j)
        blocking = [each.position for each in recover(j).left if each.state == "uncertain"]
        paths = ("?full=1", "effects?all=1", "consumer?name=worker", "search?q=order-1")
        assert costly_pages(j, counts, *paths) == {}

        for position in blocking:  # Now a call has nothing to do but to report.
            j.admin.park_event("worker", position, force=True, **BY)
        counts.clear()
        assert len({each.position for each in recover(j).left}) == LEFT
        assert counts["trips"] < LEFT
        assert costly_pages(j, counts) == {}


def test_leftovers_of_a_list_share_their_round_trips(postgres_url, counts):
    with journal.open(postgres_url, create=True) as j:
        run_rows(j)
        blocking = [each.position for each in run_rows(j).left if each.state == "uncertain"]
        assert costly_pages(j, counts, "effects?failed=1") == {}

        for position in blocking:
            j.admin.park_event("crm", position, force=True, **BY)
        counts.clear()
        assert len(run_rows(j).left) == LEFT
        assert counts["trips"] <= TRIPS_MAX
        assert costly_pages(j, counts) == {}
