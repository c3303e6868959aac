"""Erasure, compaction, retention, restores and an operator's actions, as they apply to reactions."""

import contextlib
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from journal import AlreadyCommitted, Committed, Refused, Transaction
from journal._core.log.cursors import cursor_key
from journal._core.stored_jobs.reactions import read_root_metadata
from journal._storage.lmdb.format import log_key
from journal._store import Pending, Write
from journal.app._engine.queue import relay
from journal.errors import InvalidCompactionError, JobConflictError
from tests.support import cli, lmdb_files
from tests.support.postgres import connect
from tests.support.races import Races
from tests.support.service import BY, Site, status
from tests.support.threads import wait_until

DAY = 86_400


@dataclass
class Joined:
    address: str


@dataclass
class Left:
    reason: str


def deploy(site: Site, *names: str, delay: float = 0, **options: Any) -> list[Any]:
    """Deploy reactions that put the address in a label, an effect's arguments and a result."""
    app = site.deploy(**{"events": Joined, **options})

    @app.effect
    def send(event: Committed[Joined]) -> str:
        site.done.append(event.data.address)
        return event.data.address

    def react(event: Committed[Joined]) -> str:
        if delay:
            app.sleep("delay", delay)
        return send(event)

    return [app.reaction(Joined, name=name, labels=lambda e: {"to": e.data.address})(react) for name in names]


def join(site: Site, name: str, stream: str = "user/1") -> Committed | AlreadyCommitted:
    return site.app.journal.append(
        stream, Joined(f"{name}@example.org"), op_id="join", metadata={"from": f"{name}@home"}
    )


def stored_bytes(site: Site) -> bytes:
    """Return the files after a vacuum, or the log on PostgreSQL."""
    stored = repr(list(site.app.journal.log())).encode()
    if isinstance(site.location, Path):
        site.app.journal.vacuum()
        site.close()
        stored = b"".join(file.read_bytes() for file in site.location.rglob("*") if file.is_file())
    return stored


@pytest.mark.parametrize("before", ["nothing", "retire", "compact", "reset"])
def test_erasing_a_stream_erases_the_copies_of_its_events(site: Site, before: str) -> None:
    deploy(site, "welcome", "notify")
    event = join(site, "ann")
    join(site, "bob", "user/10")
    site.recover()
    if before == "retire":
        deploy(site, "welcome")
        site.admin.retire("notify", **BY)
    elif before == "compact":
        site.app.journal.compact("user/1", through=event.position)
    elif before == "reset":
        site.app.journal.reset("user/1")

    site.admin.erase_stream("user/1", **BY)

    site.recover()
    assert len(site.done) == 4
    stored = stored_bytes(site)
    assert b"ann@" not in stored
    assert b"bob@" in stored


def test_erasure_waits_until_each_job_exists_and_has_finished(site: Site) -> None:
    (welcome,) = deploy(site, "welcome", delay=60)
    event = join(site, "ann")
    with pytest.raises(InvalidCompactionError, match="on/welcome"):
        site.admin.erase_stream("user/1", **BY)
    for expected in ("pending", "waiting"):
        assert welcome.job(event).info().status == expected
        with pytest.raises(JobConflictError):
            site.admin.erase_stream("user/1", **BY)
        site.recover()

    assert len(list(site.app.journal.read("user/1"))) == 1
    site.run()
    assert site.done == ["ann@example.org"]


def test_erasure_finds_the_copy_of_a_compacted_event(site: Site) -> None:
    (welcome,) = deploy(site, "welcome")
    event = join(site, "ann")
    site.recover()
    site.app.journal.compact("user/1", through=event.position)

    site.admin.erase_stream("user/1", **BY)

    assert status(welcome.job(event)) == ("completed", "erased")


def test_compaction_waits_for_the_cursor_but_not_for_the_job(site: Site) -> None:
    deploy(site, "welcome", delay=60)
    event = join(site, "ann")
    with pytest.raises(InvalidCompactionError, match="on/welcome"):
        site.app.journal.compact("user/1", through=event.position)
    site.recover()

    site.app.journal.compact("user/1", through=event.position)

    site.run()
    assert site.done == ["ann@example.org"]


def test_retention_deletes_jobs_and_copies_but_keeps_events(site: Site) -> None:
    deploy(site, "welcome", retention=DAY, forget_after=DAY)
    events = [join(site, "ann"), join(site, "bob", "user/2")]

    for _ in range(3):
        site.recover(2 * DAY)

    assert (site.admin.jobs().jobs, len(site.done)) == ([], 2)
    assert [each.position for each in site.app.journal.log() if "@example" in repr(each)] == [
        e.position for e in events
    ]


@pytest.mark.lmdb
def test_job_that_is_created_after_a_restore_is_as_old_as_its_event(site: Site, tmp_path: Path) -> None:
    app = site.deploy(events=Joined)
    send = app.effect(name="send")(lambda: "sent again")
    send.reconcile(lambda: "found")
    welcome = app.reaction(Joined, name="welcome")(lambda _: send())
    event = join(site, "ann")
    app.journal.backup(tmp_path / "copy")

    with app.override(tmp_path / "copy"):
        app.journal.confirm_restored(without_logs=True)
        site.clock.advance(30 * DAY)
        site.run()

        assert welcome.job(event).result(0) == "found"


def test_reaction_without_a_worker_lags_and_becomes_unattended(site: Site) -> None:
    deploy(site, "welcome")
    join(site, "ann")
    site.clock.advance(DAY)

    (cursor,) = site.admin.status().cursors
    assert (cursor.name, cursor.kind, cursor.reason) == ("on/welcome", "reaction", "unattended")
    assert cursor.lag_seconds == pytest.approx(DAY)
    assert "retire" in (cursor.advice or "")
    with site.app.worker():
        wait_until(lambda: site.done and site.admin.status().cursors[0].is_running)
        assert not site.admin.status().needs_operator


def test_retiring_a_reaction_deletes_its_cursor(site: Site) -> None:
    deploy(site, "welcome")
    join(site, "ann")
    deploy(site)

    site.admin.retire("welcome", **BY)

    assert site.admin.status().cursors == []


def test_check_reports_a_rename_and_a_start_before_compacted_events(site: Site) -> None:
    deploy(site, "welcome")
    event = join(site, "ann")
    join(site, "bob", "user/2")
    site.recover()
    site.app.journal.compact("user/1", through=event.position)
    deploy(site, "greet")
    site.app.reaction(Joined, name="all", start="beginning")(lambda _: None)
    site.app.reaction(Joined, name="new", start="end")(lambda _: None)

    findings = {each.handler: each.kind for each in site.app.check()}

    assert findings == {"welcome": "missing", "greet": "invalid", "all": "invalid"}


def test_erasure_reaches_the_commands_of_a_reaction(site: Site) -> None:
    app = site.deploy(events=Joined | Left)

    def leave(tx: Transaction, stream: str, address: str) -> None:
        if stream != "user/1":
            raise Refused(address)
        tx.append(stream, Left(address))

    @app.reaction(Joined)
    def ban(event: Committed[Joined]) -> None:
        for stream in ("other", event.stream):
            with contextlib.suppress(Refused):
                app.journal.execute(leave, stream, event.data.address)

    event = join(site, "ann")
    site.recover()
    assert ban.job(event).info().status == "completed"

    site.admin.erase_stream("user/1", **BY)

    assert b"ann@" not in stored_bytes(site)


def test_cursor_only_moves_forward(site: Site) -> None:
    deploy(site, "welcome")
    event = join(site, "ann")
    join(site, "bob", "user/2")

    with pytest.raises(ValueError, match="is a reaction"):
        site.admin.skip_event("on/welcome", event.position, **BY)
    assert site.admin.move_cursor("on/welcome", event.position, **BY).events == 1
    for target in (0, None):
        with pytest.raises(ValueError, match="only moves forward"):
            site.admin.move_cursor("on/welcome", target, force=True, **BY)

    site.recover()
    assert site.done == ["bob@example.org"]


@pytest.mark.lmdb
def test_status_prints_one_row_and_the_move_past_an_unknown_type(site: Site) -> None:
    deploy(site, "welcome", events=Joined | Left, clock=time.time_ns)  # The command uses the real time.
    unknown = site.app.journal.append("user/2", Left("moved"), op_id="leave")
    join(site, "ann")
    deploy(site, "welcome")
    with site.app.worker():
        wait_until(lambda: site.admin.status().cursors[0].error)
    site.close()
    output = cli.run("status", site.location).output
    deploy(site, "welcome")
    with site.app.worker():
        site.admin.move_cursor("on/welcome", unknown.position, **BY)
        wait_until(lambda: site.done)

    assert f"on/welcome --to {unknown.position} --dry-run" in output
    rows = {line.split()[0]: line.split() for line in output.lower().splitlines() if line}
    assert "on/welcome" not in rows
    assert rows["handler"][-1] == "lag"


@pytest.mark.lmdb
@pytest.mark.parametrize("is_async", [False, True])
def test_effects_and_new_events_inherit_the_trace_ids(site: Site, is_async: bool) -> None:
    app = site.deploy(events=Joined | Left)

    def leave(stream: str) -> None:
        app.journal.append(stream, Left("banned"), op_id="leave")

    async def leave_async(stream: str) -> None:
        await app.journal_async.append(stream, Left("banned"), op_id="leave")

    effect: Any = app.effect(leave_async) if is_async else app.effect(leave)

    def ban(event: Committed[Joined]) -> None:
        effect(event.stream)

    async def ban_async(event: Committed[Joined]) -> None:
        await effect(event.stream)

    app.reaction(Joined)(ban_async if is_async else ban)
    app.journal.append("user/1", Joined("ann"), op_id="join", metadata={"correlation_id": "7", "from": "home"})
    site.recover()
    app.journal.append("user/2", Joined("bob"), op_id="join")
    site.recover()

    assert [each.metadata for each in app.journal.read()][1:] == [{"correlation_id": "7"}, {}, {}]
    for name in ("effect_intended", "effect_accepted"):
        assert [each.values.get("correlation_id") for each in site.logger.named(name)] == ["7", None]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_erased", [False, True])
def test_descendants_inherit_the_trace_ids_while_the_event_exists(site: Site, is_async: bool, is_erased: bool) -> None:
    app = site.deploy(events=Joined | Left)

    @app.effect
    def leave(stream: str) -> None:
        app.journal.append(stream, Left("banned"), op_id="leave")

    def remove(stream: str) -> None:
        app.wait_for("approval")
        leave(stream)

    async def remove_async(stream: str) -> None:
        await app.wait_for_async("approval")
        leave(stream)

    grandchild: Any = app.handler(remove_async) if is_async else app.handler(remove)

    @app.handler
    def review() -> None:
        leave("child")
        grandchild.submit("grandchild", id="grandchild")

    @app.reaction(Joined)
    def ban(event: Committed[Joined]) -> None:
        review.submit(id="child")

    ids = {"correlation_id": "7", "traceparent": "00-ab-cd-01"}
    app.journal.append("user/1", Joined("ann"), op_id="join", metadata=ids | {"from": "home"})
    site.recover()
    if is_erased:
        site.admin.erase_stream("user/1", **BY)
    grandchild.job("grandchild").deliver("approval")
    grandchild.submit("unrelated", id="unrelated").deliver("approval")
    site.recover()

    found = {each.stream: each.metadata for each in app.journal.read(types=Left)}
    assert found == {"child": ids, "grandchild": {} if is_erased else ids, "unrelated": {}}


def deploy_follow_up(site: Site, **options: Any) -> None:
    """Deploy a reaction whose grandchild appends an event after 30 days, and store the event that starts it."""
    app = site.deploy(events=Joined | Left, **options)

    @app.handler
    def expire() -> None:
        app.sleep("trial", 30 * DAY)
        app.journal.execute(leave)

    def leave(tx: Transaction) -> None:
        tx.append("trial", Left("expired"))

    @app.handler
    def begin_trial() -> None:
        expire.submit(id="grandchild")

    @app.reaction(Joined)
    def welcome(event: Committed[Joined]) -> None:
        begin_trial.submit(id="child")

    app.journal.append("user/1", Joined("ann"), op_id="join", metadata={"correlation_id": "7"})


def metadata_of_follow_up(site: Site) -> object:
    site.recover(30 * DAY)
    (event,) = site.app.journal.read("trial")
    return event.metadata


def test_descendant_keeps_its_trace_ids_beyond_the_retention(site: Site) -> None:
    deploy_follow_up(site, retention=DAY, forget_after=DAY)
    for _ in range(4):
        site.recover(2 * DAY)

    assert metadata_of_follow_up(site) == {"correlation_id": "7"}


@pytest.mark.lmdb
def test_descendant_inherits_the_trace_ids_after_a_restore(site: Site, tmp_path: Path) -> None:
    deploy_follow_up(site)
    site.app.journal.backup(tmp_path / "copy")

    with site.app.override(tmp_path / "copy"):
        site.app.journal.confirm_restored(without_logs=True)
        site.recover()

        assert metadata_of_follow_up(site) == {"correlation_id": "7"}


@pytest.mark.parametrize("damage", [b"garbage", None], ids=["corrupt", "missing"])
@pytest.mark.no_mirror(reason="it damages the data file")
def test_descendant_runs_if_its_root_is_damaged(tmp_path: Path, damage: bytes | None) -> None:
    with contextlib.closing(Site(tmp_path / "journal")) as site:
        deploy_follow_up(site)
        site.recover()
        (copy,) = site.app.journal.read("on/welcome")
        site.admin.move_cursor("on/welcome", "end", **BY)  # Otherwise the cursor would stop at the damage.
        site.close()
        lmdb_files.write_rows(site.location, {log_key(copy.position): damage})
        deploy_follow_up(site)

        assert metadata_of_follow_up(site) == {}


def test_root_that_is_not_a_copy_has_no_trace_ids(site: Site) -> None:
    """A restore can make any record the root of an enqueued job."""
    stray = site.app.journal.append("on/welcome", 1, op_id="stray")

    assert read_root_metadata(site.app.journal._handle.ctx.store, stray.position) == {}


def test_erasure_finds_the_copy_of_a_compacted_event_with_a_long_id(site: Site) -> None:
    deploy(site, "welcome")
    event = site.app.journal.append("user/1", Joined("ann@example.org"), op_id="x" * 4096)
    site.recover()
    site.app.journal.compact("user/1", through=event.position)
    assert site.done == ["ann@example.org"]

    site.admin.erase_stream("user/1", **BY)

    assert b"ann@" not in stored_bytes(site)


def test_relay_creates_no_job_for_an_event_that_an_operator_has_just_passed(site: Site, races: Races) -> None:
    deploy(site, "welcome")
    join(site, "ann")
    races.before(relay.Relay, "_commit", lambda: site.admin.move_cursor("on/welcome", "end", **BY))
    site.recover()

    join(site, "bob", "user/2")
    site.recover()

    assert site.done == ["bob@example.org"]


@pytest.mark.parametrize("method", ["move_cursor", "save_cursor"])
def test_cursor_does_not_go_back_if_the_relay_overtakes_a_move(site: Site, races: Races, method: str) -> None:
    deploy(site, "welcome")
    ann, bob, cy = (join(site, name, name).position for name in ("ann", "bob", "cy"))
    site.admin.move_cursor("on/welcome", ann, **BY)
    move: Any = partial(site.admin.move_cursor, **BY) if method == "move_cursor" else site.app.journal.save_cursor
    races.before_commit(site.app.journal, site.recover)

    with pytest.raises(ValueError, match="only moves forward"):
        move("on/welcome", bob)

    assert site.app.journal.cursor("on/welcome") >= cy


def test_retired_reaction_that_starts_again_does_not_copy_an_event_twice(site: Site) -> None:
    deploy(site, "welcome")
    join(site, "ann")
    site.recover()
    deploy(site)
    site.admin.retire("welcome", **BY)

    app = site.deploy(events=Joined)
    mail = site.effect("mail")
    app.reaction(Joined, name="welcome", start="beginning")(lambda _: mail())
    site.recover()

    assert site.done == ["ann@example.org"]
    assert app.journal.sequence("on/welcome") == 1


def test_reaction_that_a_restore_has_lost_starts_at_the_end_of_the_backup(site: Site, tmp_path: Path) -> None:
    deploy(site)
    join(site, "ann")
    site.app.journal.backup(tmp_path / "copy")
    site.location = tmp_path / "copy"
    deploy(site)
    join(site, "bob", "user/2")

    app = site.deploy(events=Joined)
    app.reaction(Joined, name="welcome", start="end")(lambda event: site.done.append(event.stream))
    app.journal.confirm_restored(without_logs=True, look_up_for=0)
    site.recover()

    assert site.done == ["user/2"]


@pytest.mark.slow
def test_new_reaction_starts_if_another_process_has_just_started_it(cluster: Site, races: Races) -> None:
    first, second = cluster.deploy(events=Joined), cluster.start(events=Joined)
    for app in (first, second):
        app.reaction(Joined, name="welcome")(lambda event: cluster.done.append(event.stream))
    races.before(relay, "has_had_events", lambda: first.journal.append("user/1", Joined("ann"), op_id="join"))

    second.recover()

    assert cluster.done == ["user/1"]


@pytest.mark.slow
def test_start_at_the_end_passes_the_events_in_the_outbox(cluster: Site) -> None:
    with connect(cluster.location) as connection, connection.transaction():
        cluster.deploy(events=Joined).journal.enqueue(connection, "user/1", Joined("ann"), op_id="join")

    app = cluster.deploy(events=Joined)
    app.reaction(Joined, name="welcome", start="end")(lambda event: cluster.done.append(event.stream))
    join(cluster, "bob", "user/2")
    cluster.recover()

    assert cluster.done == ["user/2"]


def test_cursor_of_a_handler_cannot_be_moved(site: Site) -> None:
    site.app.handler(name="work")(lambda: None).submit(id="1")
    (cursor,) = site.app.journal.cursors()

    with pytest.raises(ValueError, match="no consumer has the name"):
        site.admin.move_cursor(cursor.name, "end", **BY)


def test_missing_cursor_is_reported_and_not_created_again(site: Site) -> None:
    deploy(site, "welcome")
    join(site, "ann")
    # `delete_cursor` allows this only if the row is corrupt.
    site.app.journal._handle.group.commit([Pending(Write(rows=[(cursor_key("on/welcome"), None)]))])

    with pytest.raises(ValueError, match="was deleted; call save_cursor"):
        site.recover()
