"""The rows that repeated calls of `recover` read while permanent failures pile up."""

import pytest

import journal
from journal import Accepted, Intent, RetryAfter
from tests.support.stubs import raising


def rejected(event):
    return [Intent(("mail", event.op_id), raising(KeyError()), permanent=KeyError)]


def mail(event):
    """Reject one address in five, and let one mail in five time out."""
    if event.data % 5 == 0:
        return rejected(event)
    return [Intent(("mail", event.op_id), raising(TimeoutError()) if event.data % 5 == 1 else lambda: "sent")]


def events(name, count):
    return [(f"{name}-{number}", number) for number in range(count)]


def add_rejections(j, count):
    j.append_all("mails", events("old", count))
    return j.recover("mail", intents=rejected)


def send_all(j, cursor):
    while (settled := j.recover(cursor, intents=mail)).stopped:
        j.admin.resolve(settled.stopped.key, Accepted("sent"), actor="eve", reason="it has arrived")
        cursor = cursor if isinstance(cursor, str) else settled


@pytest.mark.parametrize("cursor", ["mail", 0])
def test_ten_times_the_backlog_costs_at_most_twelve_times_as_much(tmp_path, lmdb_reads, cursor):
    def cost(count):
        with journal.open(tmp_path / str(count), create=True) as j:
            j.append_all("mails", events("new", count))
            lmdb_reads.clear()
            send_all(j, cursor)
            return lmdb_reads.copy()

    short, long = cost(60), cost(600)

    for unit in ("reads", "rows"):
        assert 0 < long[unit] <= 12 * short[unit], unit


def test_loop_that_reopens_the_journal_does_not_read_old_rejections(tmp_path, lmdb_reads):
    def rows(rejections):
        with journal.open(tmp_path / str(rejections), create=True) as j:
            add_rejections(j, rejections)
            j.append_all("mails", events("new", 30))
        lmdb_reads.clear()
        while True:
            with journal.open(tmp_path / str(rejections)) as j:
                if not (stop := j.recover("mail", intents=mail).stopped):
                    return lmdb_reads["rows"]
                j.admin.resolve(stop.key, Accepted("sent"), actor="eve", reason="it has arrived")

    assert 0 < rows(400) <= rows(20)


@pytest.mark.parametrize("is_named", [True, False])
def test_polls_do_not_read_old_rejections_again(tmp_path, lmdb_reads, is_named):
    def rows_of_poll(rejections):
        with journal.open(tmp_path / str(rejections), create=True) as j:
            settled = add_rejections(j, rejections)
            j.append("mails", 0, op_id="not ready")
            for _ in range(3):
                lmdb_reads.clear()
                stop = j.recover("mail" if is_named else settled, intents=raising(RetryAfter(1e-9))).stopped
                assert stop.reason == "waiting"
            return lmdb_reads["rows"]

    few, many = rows_of_poll(20), rows_of_poll(200)
    assert many <= few
