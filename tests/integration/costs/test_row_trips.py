"""Round trips and reads of `run_rows` and `preview_rows`."""

import journal
from journal import Intent

SHORT, LONG = 50, 550


def push(row):
    return [Intent(("push", row.id, row.version), str)] if row.id == "edited" else []


def test_unchanged_rows_are_read_in_batches(postgres_url, counts):
    def count_trips(size):
        """Return the trips of a preview and a run with one edit. Half of the unchanged rows have two versions."""
        rows = {f"row-{number}": number % 2 for number in range(size)}
        with journal.open(postgres_url, create=True) as j:
            j.run_rows("crm", dict.fromkeys(rows, 0) | {"edited": 0}, intents=push)
            j.run_rows("crm", rows, intents=push)
        rows["edited"] = 1
        with journal.open(postgres_url) as j:  # Under cron, no night inherits a cache.
            counts.clear()
            assert j.preview_rows("crm", rows) == {"edited": "edited"}
            preview_trips = counts.pop("trips")
        with journal.open(postgres_url) as j:
            counts.clear()
            assert j.run_rows("crm", rows, intents=push, remove_missing=10).left == ()
            return preview_trips, counts["trips"]

    short, long = count_trips(SHORT), count_trips(LONG)

    for short_trips, long_trips in zip(short, long, strict=True):
        assert 0 < long_trips <= short_trips + (LONG - SHORT) / 50


def test_edit_needs_no_read_for_each_earlier_version(tmp_path, lmdb_reads, no_timed_work):
    reads = []
    with journal.open(tmp_path, create=True) as j:
        for version in range(30):
            lmdb_reads.clear()
            assert j.run_rows("crm", {"edited": version}, intents=push).left == ()
            reads.append(lmdb_reads["reads"])

    assert 0 < reads[-1] <= reads[2] + 2


def test_new_row_takes_no_round_trip_besides_its_commits(new_postgres_url, counts):
    def count_trips(size):
        with journal.open(new_postgres_url(), create=True) as j:
            counts.clear()
            rows = {f"row-{number}": number for number in range(size)}
            assert j.run_rows("payouts", rows, intents=lambda row: [Intent(("pay", row.id), str)]).left == ()
            return counts["trips"]

    assert count_trips(40) - count_trips(20) == 20 * 2  # the commits of the intent and of the outcome


def test_new_rows_read_nothing_of_the_finished_ones(tmp_path, lmdb_reads, no_timed_work):
    def count_rows(finished):
        """Return the rows that a run reads. Its IDs need the index of spellings, and it repeats some old rows."""
        rows = {f"Row-{number:06}": number for number in range(finished + 10)}
        with journal.open(tmp_path / str(finished), create=True) as j:
            j.run_rows("crm", dict(list(rows.items())[:finished]), intents=push)
        with journal.open(tmp_path / str(finished)) as j:
            lmdb_reads.clear()
            assert j.run_rows("crm", dict(list(rows.items())[-20:]), intents=push).left == ()
            return lmdb_reads["rows"]

    assert 0 < count_rows(3_000) <= count_rows(30)
