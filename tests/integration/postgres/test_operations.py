"""Operating a journal on PostgreSQL: commands, metrics and moving a live service."""

import itertools
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path

import msgspec
import pytest
from prometheus_client import CollectorRegistry

import journal
from journal.contrib.prometheus import JournalCollector
from journal.testing import FakeProvider, ManualClock
from tests.support.cli import run, run_json
from tests.support.incident import report_success_late
from tests.support.journals import accept, leave_failed, leave_uncertain
from tests.support.outbox import insert_stored
from tests.support.postgres import connect, sql

pytestmark = pytest.mark.postgres


def test_refused_entries_are_reported_retried_and_discarded(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True, authorize=lambda *_: "closed today") as j:
        with connect(postgres_url) as connection:
            for op_id in "ab":
                j.enqueue(connection, "s", 1, op_id=op_id)
        j.drain()
        (registry := CollectorRegistry()).register(JournalCollector(j))
        assert registry.get_sample_value("journal_needs_operator", {"path": j.path}) == 1
    listed = run("store", "outbox", postgres_url)
    assert (listed.exit_code, listed.output.count("closed today")) == (1, 2)
    assert run_json("status", postgres_url)[0]["needs_operator"]
    assert run("store", "outbox", "discard", postgres_url, 1, 3, "--reason=checked").exit_code == 2
    assert run("store", "outbox", "retry", postgres_url, 1, "--reason=checked").exit_code == 0
    assert run("store", "outbox", "discard", postgres_url, 2, "--reason=checked").exit_code == 0
    assert [(entry["op_id"], entry["reason"]) for entry in run_json("store", "outbox", postgres_url)] == [("a", None)]


def test_only_a_silent_owner_is_retired_and_its_late_outcome_is_listed(postgres_url: str) -> None:
    def send() -> str:
        (owner,) = run_json("store", "owners", postgres_url)
        assert "is alive" in run("store", "owners", "retire", postgres_url, owner["owner"]).output
        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        assert run("store", "owners", "retire", postgres_url, owner["owner"]).exit_code == 0
        with journal.open(postgres_url) as other:
            other.effect("mail", run=lambda: "second")
        return "first"

    with journal.open(postgres_url, create=True) as j:
        j.effect("mail", run=send)
        assert run_json("store", "owners", postgres_url) == []
    (late,) = [line for line in run("show", postgres_url, "mail").output.splitlines() if "effect late" in line]
    assert 'reason "accepted"  result "first"' in late


def test_effect_that_ran_again_during_a_partition_is_a_known_duplicate(postgres_url: str) -> None:
    def send() -> str:
        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        resolve = ("resolve", postgres_url, "mail", "--not-performed", "not found", "--reason", "checked")
        owner = run_json("store", "owners", postgres_url)[0]["owner"]
        assert f"`journal store owners retire URL {owner}`" in run(*resolve).stderr
        assert run("store", "owners", "retire", postgres_url, owner).exit_code == 0
        assert run(*resolve).exit_code == 0
        with journal.open(postgres_url) as other:
            other.effect("mail", run=lambda: "second")
        return "first"

    with journal.open(postgres_url, create=True) as j:
        j.effect("mail", run=send)

    listed = run("effects", postgres_url, "--duplicates")
    assert (listed.exit_code, listed.output.split()[-2:]) == (1, ['"first"', '"second"'])
    assert run("effects", "acknowledge", postgres_url, "mail", "--reason", "apologized").exit_code == 0
    assert [run(*command.split(), postgres_url).exit_code for command in ("status", "store verify")] == [0, 0]


@pytest.mark.parametrize("content", [b"junk", b"\xa1\xff", msgspec.msgpack.encode(["s", "bad", "", 1, b"{"])])
def test_malformed_outbox_row_is_refused_and_reported_and_blocks_nothing(
    postgres_url: str, tmp_path: Path, content: bytes
) -> None:
    with journal.open(postgres_url, create=True) as j:
        with connect(postgres_url) as connection:
            insert_stored(connection, content)
            j.enqueue(connection, "s", 1, op_id="good")
        (finding,) = j.store.verify()
        assert (finding.table, finding.problem.startswith("entry 1 is malformed")) == ("outbox", True)
        assert sql(postgres_url, "SELECT id, op_id FROM outbox ORDER BY id") == [(1, None), (2, "good")]
        assert run_json("status", postgres_url)[0]["outbox_seconds"] < 3_600
        j.store.backup(tmp_path / "backup")

        assert j.drain() == 1
        assert j.admin.retry_outbox(1, actor="ann", reason="fixed")
        assert j.drain() == 0
        assert [each.op_id for each in j.read("s")] == ["good"]
    for command in ("status", "store outbox", "store verify"):
        assert run(*command.split(), postgres_url).exit_code == 1
    assert "entry 1 is malformed" in run("store", "verify", postgres_url).stdout
    assert run("store", "outbox", "discard", postgres_url, 1, "--reason=checked").exit_code == 0
    assert [
        run(*command.split(), postgres_url).exit_code for command in ("status", "store outbox", "store verify")
    ] == [0, 0, 0]


def test_reindex_advises_restoring_a_backup(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j, pytest.raises(TypeError, match="PostgreSQL, restore a backup"):
        j.store.reindex()


def test_views_match_the_events_the_effects_and_the_outbox(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True, grace=0) as j:
        j.append_all("orders", [("a", {"note": "é" * 200}), ("b", 2)])
        leave_failed(j, "failed")
        leave_uncertain(j, "uncertain")
        leave_failed(j, "duplicate")
        accept(j, "duplicate")
        report_success_late(j, "duplicate", b'"late"')
        with connect(postgres_url) as connection:
            j.enqueue(connection, "orders", 7, op_id="enqueued")
        j.drain()
        events = [(event.op_id, event.data) for event in j.read()]
    with journal.open(postgres_url, readonly=True) as reader, connect(postgres_url) as connection:
        reader.enqueue(connection, "orders", 8, op_id="waiting")

    assert sql(postgres_url, "SELECT op_id, data FROM operations ORDER BY position") == events
    assert sql(postgres_url, "SELECT phase FROM effects ORDER BY phase") == [("accepted",), ("failed",), ("uncertain",)]
    assert sql(postgres_url, "SELECT op_id, data, reason FROM outbox") == [("waiting", 8, None)]


def test_mark_restored_reaches_an_open_handle(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        assert run("store", "restore", "--mark", postgres_url).exit_code == 0
        with pytest.raises(journal.EffectUnresolvedError, match="a restore may have lost"):
            j.effect("mail", run=lambda: "sent")
        assert (
            run("store", "confirm-restored", postgres_url, "--without-logs", "--reason", "nothing was lost").exit_code
            == 0
        )
        assert j.effect("mail", run=lambda: "sent") == journal.Accepted("sent", "run")


def place_order(tx: journal.Transaction, order: str) -> None:
    tx.append(order, "receipt")
    tx.schedule(order, "reminder", after=timedelta(minutes=30))


def test_service_moves_with_a_timer_and_an_interrupted_effect(
    new_postgres_url: Callable[[], str], tmp_path: Path
) -> None:
    clock = ManualClock()
    mailer = FakeProvider(proves_absence=True)
    locations: list[Path | str] = [tmp_path, new_postgres_url(), new_postgres_url()]

    def send_and_time_out(mail: str) -> None:
        mailer.deliver(mail)
        raise TimeoutError

    def intents(event: journal.Committed) -> list[journal.Intent]:
        mail = event.data
        return [
            journal.Intent(
                event.effect_key("mail"), partial(send_and_time_out, mail), reconcile=partial(mailer.find, mail)
            )
        ]

    with journal.open(tmp_path, create=True, clock=clock) as j:
        j.execute(place_order, "order-1", key="1")
    for source, target in itertools.pairwise(locations):
        with journal.open(source, clock=clock) as j:
            j.recover("mails", intents=intents, start="beginning")
            assert len(j.unfinished()) == 1
        assert run("store", "move", source, target).exit_code == 0
        clock.advance(timedelta(minutes=30))

    with journal.open(locations[-1], clock=clock) as j:
        assert j.recover("mails", intents=intents).stopped is None
        assert list(j.store.verify()) == []
    assert mailer.deliveries() == {"receipt": 1, "reminder": 1}
    with pytest.raises(journal.errors.JournalUnavailableError):
        journal.open(locations[1])


def test_idle_handle_does_not_take_deletion_for_lost_history(postgres_url: str) -> None:
    clock = ManualClock()
    with journal.open(postgres_url, create=True, clock=clock) as j, journal.open(postgres_url, create=True) as idle:
        j.append("mails", 1, op_id="a")
        seen = idle.head()
        j.append_all("mails", [("b", 2), ("c", 3)])
        j.save_cursor("reader", j.head())
        clock.advance(timedelta(days=3))
        j.store.forget_events("mails", older_than=timedelta(days=2))
        assert sql(postgres_url, "SELECT FROM log WHERE position = %s", seen) == []

        assert idle.run_effect("new", lambda: 1) == 1
        assert (idle.admin.restored(), list(idle.store.verify())) == (None, [])


def test_effect_with_a_late_success_cannot_be_resolved_as_not_performed(postgres_url: str) -> None:
    def send() -> str:
        run("resolve", postgres_url, "mail", "--uncertain", "--reason", "no answer")
        return "sent"

    with journal.open(postgres_url, create=True) as j:
        assert j.effect("mail", run=send) == journal.Uncertain()
        with pytest.raises(journal.errors.EffectConflictError):
            j.admin.resolve("mail", journal.NotPerformed("not found"), actor="ann", reason="checked")
