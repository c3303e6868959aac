"""Erasure on request, and what `App(retention=...)` leaves of the content."""

import contextlib
from pathlib import Path

import pytest

import journal
from journal import AlreadyCommitted, EffectUnresolvedError, IdentityConflictError, NotPerformed, Uncertain
from journal._format.records import OutboxRow
from journal._store import REFUSED, encode
from journal.admin import Admin
from journal.errors import (
    EffectConflictError,
    EffectPrunedError,
    InvalidCompactionError,
    JobConflictError,
    JobNotFoundError,
)
from tests.support.apps import DAY
from tests.support.journals import accept, leave_failed
from tests.support.mailer import BY, Mailer
from tests.support.postgres import connect, sql
from tests.support.rows import commit
from tests.support.threads import wait_until

MARKER = "bob@example.org"
LAST = journal.Reducer(str, lambda _, operation: str(operation), str, snapshot_every=1)


def is_stored(location: Path | str) -> bool:
    if isinstance(location, Path):
        return any(MARKER.encode() in file.read_bytes() for file in location.iterdir() if file.stat().st_size)
    tables = sql(location, "SELECT table_name FROM information_schema.tables WHERE table_schema = current_schema()")
    return any(MARKER in repr(sql(location, f"SELECT * FROM {name}")) for (name,) in tables)


@pytest.mark.parametrize("how", ["jobs", "stream", "retention"])
def test_erased_content_leaves_the_store_and_nothing_runs_again(mailer: Mailer, how: str) -> None:
    mailer.text, admin, j = MARKER, mailer.admin, mailer.app.journal
    job = mailer.run("a", "quote:x", "letter:bob", "wait:approval", failure=ConnectionRefusedError)
    mailer.recover(1, TimeoutError)
    admin.resolve(("letter", "bob"), NotPerformed(MARKER), actor="ann", reason=MARKER)
    admin.deliver("fulfil", "a", "approval", MARKER, actor="ann", reason=MARKER)
    mailer.run("b", "letter:bob", "wait:approval").cancel(MARKER)
    assert job.result() == MARKER
    assert is_stored(mailer.location)

    for _ in range(2):
        if how == "jobs":
            admin.erase("fulfil", "a", **BY)
            admin.erase("fulfil", "b", **BY)
        elif how == "stream":
            admin.erase_stream("fulfil", **BY)
        else:
            mailer.recover(DAY)
    j.vacuum()

    assert not is_stored(mailer.location)
    if isinstance(mailer.location, Path):
        j.reindex()
    if how != "retention":
        assert admin.job("fulfil", "a").is_erased
    assert list(j.read("fulfil")) == []
    mailer.run("b", "letter:bob", "wait:approval")
    with pytest.raises(IdentityConflictError):
        mailer.submit("b")
    with pytest.raises(JobNotFoundError if how == "retention" else JobConflictError):
        job.result()
    for action, subject in (("letter", "bob"), ("quote", "x")):
        with pytest.raises(EffectPrunedError):
            mailer.actions[action](subject, MARKER)
    assert len(mailer.attempts) == 3
    assert j.prune_effects(settled_before=mailer.clock() + 1) == (0 if how == "retention" else 2)


def test_uncertain_effect_outlives_retention_and_stays_uncertain_after_erasure(mailer: Mailer) -> None:
    mailer.run("a", "mail:bob", failure=TimeoutError)
    mailer.recover(DAY)
    assert mailer.admin.attention()[0].can_resend
    mailer.admin.erase("fulfil", "a", **BY)
    assert "hello" not in mailer.content()
    with pytest.raises(EffectConflictError):
        mailer.admin.resolve(("mail", "bob"), NotPerformed("lost"), resend=True, **BY)
    mailer.run("b", "mail:bob")
    assert (mailer.attempts, mailer.admin.status().uncertain) == (["bob"], 1)


@pytest.mark.parametrize("obstacle", ["sharing job", "cursor", "resend"])
def test_content_that_is_still_needed_is_not_erased(mailer: Mailer, obstacle: str) -> None:
    mailer.run("a", "mail:bob", failure=TimeoutError)
    error: type[Exception] = JobConflictError
    if obstacle == "sharing job":
        mailer.run("b", "mail:bob", "wait:approval")
    elif obstacle == "cursor":
        mailer.app.journal.save_cursor("reader", 0, stream="fulfil")
        error = InvalidCompactionError
    else:
        mailer.admin.resolve(("mail", "bob"), NotPerformed("lost"), resend=True, **BY)
        error = EffectConflictError
    before = mailer.content()
    with pytest.raises(error):
        mailer.admin.erase("fulfil", "a", **BY)
    with pytest.raises(error):
        mailer.admin.erase_stream("fulfil", **BY)
    assert mailer.content() == before


def test_resend_that_is_requested_during_erasure_keeps_its_arguments(
    mailer: Mailer, monkeypatch: pytest.MonkeyPatch
) -> None:
    mailer.run("a", "mail:bob", failure=TimeoutError)
    admin = mailer.admin

    def request_resend() -> int:  # Erasure reads the clock between its reads and its write.
        monkeypatch.undo()
        admin.resolve(("mail", "bob"), NotPerformed("lost"), resend=True, **BY)
        return mailer.clock()

    monkeypatch.setattr(admin._ctx, "now", request_resend)
    with pytest.raises(EffectConflictError):
        admin.erase("fulfil", "a", **BY)
    mailer.recover()
    assert mailer.attempts == ["bob", "bob"]


def test_worker_deletes_a_shared_result_when_its_last_job_expires(mailer: Mailer) -> None:
    mailer.run("a", "mail:bob")
    mailer.recover(DAY - 1)
    assert mailer.run("b", "mail:bob").result() == mailer.fulfil.job("a").result()
    mailer.recover(1)
    assert [job.id for job in mailer.app.jobs()] == ["b"]
    assert mailer.mail("bob", "hello") == "hello"
    mailer.clock.advance(DAY)
    with mailer.app.worker():
        wait_until(lambda: "hello" not in mailer.content())


def test_direct_call_is_erased_by_key_once_it_is_resolved(mailer: Mailer) -> None:
    mailer.failure = TimeoutError
    with pytest.raises(EffectUnresolvedError):
        mailer.mail("bob", MARKER)
    with pytest.raises(EffectConflictError):
        mailer.admin.erase_effect(("mail", "bob"), **BY)
    mailer.admin.resolve(("mail", "bob"), Uncertain(), **BY)
    mailer.admin.erase_effect(("mail", "bob"), **BY)
    mailer.recover()
    assert MARKER not in mailer.content()


def erase_and_vacuum(mailer: Mailer, handler: str, job_id: str) -> None:
    assert is_stored(mailer.location)
    mailer.admin.erase(handler, job_id, **BY)
    mailer.app.journal.vacuum()


def test_refused_outbox_entry_needs_an_operator_and_is_erased_with_its_job(mailer: Mailer) -> None:
    mailer.run("a")
    entries = [OutboxRow("fulfil", name, "", 0, b"1", "conflict") for name in "ab"]
    commit(
        mailer.app.journal, rows=[(REFUSED + number.to_bytes(8), encode(entry)) for number, entry in enumerate(entries)]
    )
    mailer.admin.erase("fulfil", "a", **BY)
    status = mailer.admin.status()
    assert (status.refused, status.needs_operator) == (1, True)


def test_stream_erasure_covers_snapshots_old_epochs_and_low_level_effects(mailer: Mailer) -> None:
    with journal.open(mailer.location, state=LAST) as j:
        j.append("bob", MARKER, op_id="old")
        j.reset("bob")
        operation = j.append("bob", MARKER, op_id="1")
        j.recover(intents=lambda _: [journal.Intent("welcome", lambda: MARKER)])
        j.step(operation.effect_key("quote"), lambda: MARKER)
        leave_failed(j, operation.effect_key("mail"), MARKER)
        j.append("eve", "kept", op_id="2")
        accept(j, ("bob", "unrelated"))
        assert len(Admin(j).timeline("1")) == 6
        with pytest.raises(EffectConflictError):
            Admin(j).erase_stream("bob", **BY)
        accept(j, operation.effect_key("mail"), MARKER)

        Admin(j).erase_stream("bob", **BY)

        assert [each.data for each in j.read()] == ["kept"]
        assert j.history(("bob", "unrelated"))[-1].proof == "proof"
        assert isinstance(j.append("bob", MARKER, op_id="1"), AlreadyCommitted)
        assert list(j.verify()) == []
        j.compact("bob", j.head())
        with pytest.raises(journal.StateErasedError, match="'bob'"):
            j.load("bob")
        with pytest.raises(journal.StateErasedError):  # The cached state must not be saved again.
            j.append("bob", "new", op_id="3")
        j.vacuum()
        assert not is_stored(mailer.location)
        j.reset("bob")
        assert j.load("bob").state == ""


@pytest.mark.slow
@pytest.mark.postgres
def test_proof_that_was_reported_late_is_erased(postgres_url: str) -> None:
    with journal.open(postgres_url) as j:

        def send() -> str:
            Admin(j).resolve("mail", Uncertain(), **BY)
            return MARKER

        j.effect("mail", run=send)
        assert (j.history("mail")[-1].phase, is_stored(postgres_url)) == ("late", True)
        Admin(j).erase_effect("mail", **BY)
        assert (list(j.verify()), is_stored(postgres_url)) == ([], False)


@pytest.mark.slow
@pytest.mark.postgres
def test_refused_message_is_erased_with_its_job(postgres_url: str) -> None:
    mailer = Mailer(postgres_url)
    with contextlib.closing(mailer.app):
        with connect(postgres_url) as connection:
            mailer.fulfil.job("a").deliver("approval", MARKER, connection=connection)
        mailer.recover()
        mailer.run("a")
        erase_and_vacuum(mailer, "fulfil", "a")
        assert not is_stored(postgres_url)
