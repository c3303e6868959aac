"""Operating a journal on PostgreSQL: commands, metrics and moving a live service."""

import asyncio
import contextlib
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest
from prometheus_client import CollectorRegistry

import journal
from docs.examples.shop import providers
from journal.admin import Admin
from journal.contrib.prometheus import JournalCollector
from tests.support.cli import run, run_json
from tests.support.incident import Collector, handler_of
from tests.support.mailer import BY
from tests.support.outbox import insert_stored
from tests.support.postgres import connect, sql
from tests.support.shop import Shop

pytestmark = pytest.mark.postgres


def test_refused_entries_are_reported_retried_and_discarded(postgres_url: str) -> None:
    with journal.open(postgres_url, authorize=lambda *_: "closed today") as j:
        with connect(postgres_url) as connection:
            for op_id in "ab":
                j.enqueue(connection, "s", 1, op_id=op_id)
        j.drain()
        (registry := CollectorRegistry()).register(JournalCollector(j))
        assert registry.get_sample_value("journal_needs_operator", {"path": j.path}) == 1
    listed = run("store", "outbox", postgres_url)
    assert (listed.exit_code, listed.output.count("closed today")) == (1, 2)
    assert run_json("status", postgres_url)[0]["needs_operator"]
    assert run("store", "outbox", "discard", postgres_url, 1, 3).exit_code == 2
    assert run("store", "outbox", "retry", postgres_url, 1).exit_code == 0
    assert run("store", "outbox", "discard", postgres_url, 2).exit_code == 0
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

    with journal.open(postgres_url) as j:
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

    with journal.open(postgres_url) as j:
        j.effect("mail", run=send)

    listed = run("effects", postgres_url, "--duplicates")
    assert (listed.exit_code, listed.output.split()[-2:]) == (1, ['"first"', '"second"'])
    assert run("effects", "acknowledge", postgres_url, "mail", "--reason", "apologized").exit_code == 0
    assert [run(*command.split(), postgres_url).exit_code for command in ("status", "store verify")] == [0, 0]


@pytest.mark.parametrize("content", [b"junk", b"\xa1\xff", msgspec.msgpack.encode(["s", "bad", "", 1, b"{"])])
def test_malformed_outbox_row_is_refused_and_reported_and_blocks_nothing(
    postgres_url: str, tmp_path: Path, content: bytes
) -> None:
    with journal.open(postgres_url) as j:
        with connect(postgres_url) as connection:
            insert_stored(connection, content)
            j.enqueue(connection, "s", 1, op_id="good")
        (finding,) = j.verify()
        assert (finding.table, finding.problem.startswith("entry 1 is malformed")) == ("outbox", True)
        assert sql(postgres_url, "SELECT id, op_id FROM outbox ORDER BY id") == [(1, None), (2, "good")]
        assert run_json("status", postgres_url)[0]["outbox_seconds"] < 3_600
        j.backup(tmp_path / "backup")

        assert j.drain() == 1
        assert j.retry_refused(1)
        assert j.drain() == 0
        assert [each.op_id for each in j.read("s")] == ["good"]
    for command in ("status", "store outbox", "store verify"):
        assert run(*command.split(), postgres_url).exit_code == 1
    assert "entry 1 is malformed" in run("store", "verify", postgres_url).stdout
    assert run("store", "outbox", "discard", postgres_url, 1).exit_code == 0
    assert [
        run(*command.split(), postgres_url).exit_code for command in ("status", "store outbox", "store verify")
    ] == [0, 0, 0]


def test_reindex_advises_restoring_a_backup(postgres_url: str) -> None:
    with journal.open(postgres_url) as j, pytest.raises(TypeError, match="PostgreSQL, restore a backup"):
        j.reindex()


def test_views_match_the_jobs_of_an_app(postgres_url: str) -> None:
    collector = Collector(postgres_url)
    with contextlib.closing(collector.app) as app:
        labels = {f"name-{number}": "é" * 20 * number for number in range(8)}
        running = handler_of(app, name="running", labels=lambda _: labels)(lambda _: compare())

        def compare() -> int:
            names = "handler id status reason error result labels worker failures".split()  # noqa: SIM905 - shorter
            times = [f"round(extract(epoch FROM {name}))" for name in ("submitted_at", "updated_at", "due_at")]
            columns = ", ".join([*names, "event_position", "parent_handler", "parent_id", *times])
            expected = [
                (
                    *(getattr(job, name) for name in names),
                    job.event_position,
                    *(job.parent or (None, None)),
                    *(at and at // 10**9 for at in (job.submitted_at, job.updated_at, job.due_at)),
                )
                for job in app.jobs()
            ]
            assert sql(postgres_url, f"SELECT {columns} FROM jobs ORDER BY event_position") == expected
            return len(expected)

        collector.diverge("diverged")
        collector.method = "charge"
        collector.park("parked")
        collector.duplicate("completed")
        collector.admin.pause("handler", "collect", **BY)
        collector.due = [f"child-{number}" for number in range(20)]
        collector.nightly.submit(datetime.now(UTC), id="tonight")
        collector.collect.submit({"id": "x", "customer": "ben"}, id="delayed", delay=60)
        collector.submit("cancelled")
        collector.admin.cancel("collect", "cancelled", **BY)
        app.recover()
        job = running.submit(None, id="a")
        app.recover()
        assert job.result(0) == compare() == 27

        with connect(postgres_url) as connection:
            running.submit(7, id="enqueued", delay=60, connection=connection)
        assert sql(postgres_url, "SELECT op_id, data, reason FROM outbox") == [("enqueued", 7, None)]
        assert len(sql(postgres_url, "TABLE operations")) == 27
        assert len(sql(postgres_url, "TABLE effects")) == len(list(app.journal.effects())) == 3

        running.submit(8, id="overdue", delay=0)
        assert sql(postgres_url, "SELECT status, due_at FROM jobs WHERE id = 'overdue'") == [("pending", None)]


def test_mark_restored_reaches_an_open_handle(postgres_url: str) -> None:
    with journal.open(postgres_url) as j:
        assert run("store", "restore", "--mark", postgres_url).exit_code == 0
        with pytest.raises(journal.EffectUnresolvedError, match="restored"):
            j.effect("mail", run=lambda: "sent")
        assert (
            run("store", "confirm-restored", postgres_url, "--without-logs", "--reason", "nothing was lost").exit_code
            == 0
        )
        assert j.effect("mail", run=lambda: "sent") == journal.Accepted("sent", "run")


def test_shop_moves_with_jobs_asleep_and_parked(postgres_url: str, tmp_path: Path) -> None:
    with Shop(tmp_path, workers=1) as shop:
        shop.order("parked", "poison")
        shop.finish()
        shop.order("asleep")
        shop.wait_until_idle()
        before = list(shop.app.jobs())
        assert [job.reason for job in before] == ["retries-exhausted", "sleep"]
        shop.stop()
        assert run("store", "move", tmp_path, postgres_url).exit_code == 0
        shop.start(postgres_url)
        assert list(shop.app.jobs()) == before

        resources = vars(providers)["resources"]  # importing localstripe directly would warn
        token = resources.Token(
            card={"number": providers.CARDS["good"], "exp_month": 12, "exp_year": 2099, "cvc": "123"}
        )

        async def add_card() -> None:  # localstripe schedules a webhook on the running loop.
            resources.Customer._api_add_source("cus_poison", token.id)

        asyncio.run(add_card())
        assert run("retry", postgres_url, "parked", "--reason", "added a card").exit_code == 0
        shop.finish()
        assert [job.status for job in shop.app.jobs()] == ["completed", "completed"]
        assert sorted(shop.providers.charges()) == ["asleep", "parked"]
        assert sorted(shop.providers.mails) == [
            (order, kind) for order in ("asleep", "parked") for kind in ("receipt", "reminder")
        ]
        assert list(shop.app.journal.verify()) == []


def test_effect_with_a_late_success_cannot_be_resolved_as_not_performed(postgres_url: str) -> None:
    def send() -> str:
        run("resolve", postgres_url, "mail", "--uncertain", "--reason", "no answer")
        return "sent"

    with journal.open(postgres_url) as j:
        assert j.effect("mail", run=send) == journal.Uncertain()
        with pytest.raises(journal.errors.EffectConflictError):
            Admin(j).resolve("mail", journal.NotPerformed("not found"), actor="ann", reason="checked")
