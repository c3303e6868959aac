"""Erasure removes content from the store, and lets nothing run again."""

import contextlib
import threading
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, AlreadyCommitted, Committed, Intent, Journal, Key, NotPerformed, Uncertain
from journal._base.format.packing import pack_u64
from journal._base.format.tables import REFUSED
from journal._engine.effects import reading as effect_reading
from journal._ops.retention import erasure
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectPrunedError, InvalidCompactionError
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.operators import BY
from tests.support.outbox import stored_entry
from tests.support.postgres import sql
from tests.support.races import Races
from tests.support.rows import commit
from tests.support.small_pages import NAMES
from tests.support.stubs import Clock, RecordingLogger, Stub
from tests.support.threads import BackgroundCall, wait_until

MARKER = "bob@example.org"
LAST = journal.Reducer(str, lambda _, event: str(event), str, snapshot_every=1)


def is_stored(location: Path | str) -> bool:
    if isinstance(location, Path):
        return any(MARKER.encode() in file.read_bytes() for file in location.iterdir() if file.stat().st_size)
    tables = sql(location, "SELECT table_name FROM information_schema.tables WHERE table_schema = current_schema()")
    return any(MARKER in repr(sql(location, f"SELECT * FROM {name}")) for (name,) in tables)


def mail(send: Stub) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("mail"), send, idempotent=False, on_uncertain="continue")]


def pass_uncertain_mail(j: Journal, send: Stub) -> Key:
    """Let the consumer "mailer" continue past a mail whose first attempt times out, and return the mail's key."""
    event = j.append("bob", MARKER, op_id="1")
    for _ in range(2):
        j.recover("mailer", intents=mail(send), start="beginning")
    return event.effect_key("mail")


def test_erased_content_leaves_the_store_and_nothing_runs_again(
    j: Journal, admin: Admin, path: Any, clock: Clock
) -> None:
    send = Stub(NotPerformed(MARKER), TimeoutError(MARKER), MARKER)
    event = j.append("bob", MARKER, op_id="1")
    j.step(event.effect_key("quote"), lambda: MARKER)
    for _ in range(2):
        j.recover("mailer", intents=mail(send), start="beginning")
    admin.resolve(event.effect_key("mail"), NotPerformed(MARKER), actor="ann", reason=MARKER)
    j.recover("mailer", intents=mail(send))
    assert is_stored(path)

    for _ in range(2):
        admin.erase_stream("bob", **BY)
    j.store.vacuum()

    assert not is_stored(path)
    if isinstance(path, Path):
        j.store.reindex()
    assert j.append("bob", MARKER, op_id="1").repeated
    assert list(j.read("bob")) == []
    with pytest.raises(EffectPrunedError):
        j.effect(event.effect_key("mail"), run=send)
    with pytest.raises(EffectPrunedError):
        j.step(event.effect_key("quote"), send)
    assert send.count == 3
    assert j.store.prune_effects(older_than=timedelta(0)) == 2


def test_uncertain_effect_stays_uncertain_after_erasure(j: Journal, admin: Admin) -> None:
    send = Stub(TimeoutError(MARKER))
    key = pass_uncertain_mail(j, send)

    admin.erase_stream("bob", **BY)

    assert MARKER not in repr(list(j.store.log()))
    with pytest.raises(EffectConflictError):
        admin.resolve(key, NotPerformed("lost"), resend=True, **BY)
    assert j.effect(key, run=send) == Uncertain()
    assert (send.count, admin.status().uncertain) == (1, 1)


@pytest.mark.parametrize("is_dismissed, attempts", [(False, 2), (True, 1)])
def test_erasure_waits_for_a_queued_resend(j: Journal, admin: Admin, is_dismissed: bool, attempts: int) -> None:
    send = Stub(TimeoutError(), "sent")
    key = pass_uncertain_mail(j, send)
    admin.resolve(key, NotPerformed("lost"), resend=True, **BY)

    with pytest.raises(InvalidCompactionError, match="resend"):
        admin.erase_stream("bob", **BY)

    (event,) = j.read("bob")
    if is_dismissed:
        admin.dismiss_event("mailer", event.position, **BY)
    j.recover("mailer", intents=mail(send))
    admin.erase_stream("bob", **BY)
    assert (send.count, list(j.read("bob"))) == (attempts, [])


def test_content_that_is_still_needed_is_not_erased(j: Journal, admin: Admin) -> None:
    pass_uncertain_mail(j, Stub(TimeoutError()))
    j.save_cursor("reader", 0, stream="bob")
    before = list(j.store.log())

    with pytest.raises(InvalidCompactionError, match="reader"):
        admin.erase_stream("bob", **BY)

    assert list(j.store.log()) == before


def test_cursor_in_the_middle_of_a_stream_stops_the_erasure_at_its_first_unread_event(j: Journal, admin: Admin) -> None:
    first, second, _ = (j.append("bob", MARKER, op_id=op_id) for op_id in "abc")
    j.save_cursor("reader", first.position)

    with pytest.raises(InvalidCompactionError, match=rf"position {second.position}\."):
        admin.erase_stream("bob", **BY)


@pytest.mark.usefixtures("small_pages")
def test_event_with_several_pages_of_effects_and_steps_is_erased_whole(j: Journal, admin: Admin) -> None:
    event = j.append("bob", MARKER, op_id="1")
    for name in NAMES:
        accept(j, event.effect_key(name), MARKER)
        j.step(event.effect_key(f"quote-{name}"), lambda: MARKER)

    admin.erase_stream("bob", **BY)

    assert MARKER not in repr(list(j.store.log()))


def test_effect_that_is_pruned_during_the_erasure_is_not_taken_for_corrupt(
    j: Journal, admin: Admin, races: Races
) -> None:
    accept(j, j.append("bob", MARKER, op_id="1").effect_key("mail"), MARKER)
    races.after(effect_reading, "read_effects", lambda: j.store.prune_effects(older_than=timedelta(0)))

    admin.erase_stream("bob", **BY)

    assert MARKER not in repr(list(j.store.log()))


def test_effect_that_runs_again_during_its_erasure_is_kept(j: Journal, admin: Admin, races: Races) -> None:
    def send_again() -> None:
        admin.resolve("mail", NotPerformed("lost"), **BY)
        leave_open(j, "mail")

    leave_uncertain(j, "mail")
    races.before_commit(j, send_again)

    with pytest.raises(EffectConflictError, match="unfinished"):
        admin.erase_effect("mail", **BY)


def test_direct_call_is_erased_by_key_once_it_is_resolved(j: Journal, admin: Admin) -> None:
    leave_open(j, "mail", TimeoutError(MARKER))
    with pytest.raises(EffectConflictError):
        admin.erase_effect("mail", **BY)
    admin.resolve("mail", Uncertain(), **BY)

    admin.erase_effect("mail", **BY)

    assert MARKER not in repr(list(j.store.log()))


def test_refused_outbox_entry_needs_an_operator_and_is_erased_with_its_stream(j: Journal, admin: Admin) -> None:
    j.append("bob", MARKER, op_id="1")
    for number, stream in enumerate(["bob", "eve"], 1):
        commit(j, rows=[(REFUSED + pack_u64(number), stored_entry(stream=stream, reason="conflict"))])

    admin.erase_stream("bob", **BY)

    assert [entry.stream for entry in admin.outbox()] == ["eve"]
    assert admin.status().needs_operator


def test_stream_erasure_covers_snapshots_old_epochs_and_effects(path: Path) -> None:
    with journal.open(path, create=True, state=LAST) as j:
        j.append("bob", MARKER, op_id="old")
        j.store.reset("bob")
        event = j.append("bob", MARKER, op_id="1")
        j.recover(0, intents=lambda _: [journal.Intent("welcome", lambda: MARKER)])
        j.step(event.effect_key("quote"), lambda: MARKER)
        leave_failed(j, event.effect_key("mail"), MARKER)
        j.append("eve", "kept", op_id="2")
        accept(j, ("bob", "unrelated"))
        assert len(j.admin.timeline("1")) == 6
        with pytest.raises(EffectConflictError):
            j.admin.erase_stream("bob", **BY)
        accept(j, event.effect_key("mail"), MARKER)

        j.admin.erase_stream("bob", **BY)

        assert [each.data for each in j.read()] == ["kept"]
        assert j.store.history(("bob", "unrelated"))[-1].proof == "proof"
        assert isinstance(j.append("bob", MARKER, op_id="1"), AlreadyCommitted)
        assert list(j.store.verify()) == []
        j.store.compact("bob", j.head())
        with pytest.raises(journal.StateErasedError, match="'bob'"):
            j.load("bob")
        with pytest.raises(journal.StateErasedError):  # The cached state must not be saved again.
            j.append("bob", "new", op_id="3")
        j.store.vacuum()
        assert not is_stored(path)
        j.store.reset("bob")
        assert j.load("bob").state == ""


class HungMail:
    """Leaves a mail running on a host that is taken for dead. `finish` lets it return an address."""

    def __init__(self, j: Journal) -> None:
        self._may_return = threading.Event()
        self.key = j.append("bob", 1, op_id="1").effect_key("mail")
        self._call = BackgroundCall(lambda: self._recover(j))
        wait_until(lambda: j.get_effect(self.key))

    def _recover(self, j: Journal) -> None:
        with contextlib.suppress(EffectPrunedError):
            j.recover(0, intents=lambda _: [Intent(self.key, lambda: self._may_return.wait() and MARKER)])

    def finish(self) -> None:
        self._may_return.set()
        self._call.result()


@pytest.mark.slow
@pytest.mark.postgres
@pytest.mark.parametrize("outcome", [Uncertain(), Accepted(None)], ids=["uncertain", "accepted"])
@pytest.mark.parametrize("erased", ["stream", "effect"])
def test_result_that_arrives_after_the_erasure_is_recorded_without_content(
    postgres_url: str, erased: str, outcome: Any
) -> None:
    log = RecordingLogger()
    with journal.open(postgres_url, create=True, logger=log) as j:
        hung = HungMail(j)
        try:
            j.admin.resolve(hung.key, outcome, **BY)
            if erased == "stream":
                j.admin.erase_stream("bob", **BY)
            else:
                j.admin.erase_effect(hung.key, **BY)
        finally:
            hung.finish()

        assert (j.store.history(hung.key)[-1].phase, list(j.store.verify())) == ("late", [])
        (line,) = log.named("effect_reported_late")
        assert (is_stored(postgres_url), MARKER in repr(line)) == (False, False)


@pytest.mark.slow
@pytest.mark.postgres
def test_result_that_arrives_during_the_erasure_is_erased(postgres_url: str, races: Races) -> None:
    with journal.open(postgres_url, create=True) as j:
        hung = HungMail(j)
        j.admin.resolve(hung.key, Uncertain(), **BY)
        races.after(erasure._Plan, "make", hung.finish)

        j.admin.erase_effect(hung.key, **BY)

        assert (j.store.history(hung.key)[-1].phase, is_stored(postgres_url)) == ("late", False)


@pytest.mark.slow
@pytest.mark.postgres
def test_proof_that_was_reported_late_is_erased(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:

        def send() -> str:
            j.admin.resolve("mail", Uncertain(), **BY)
            return MARKER

        j.effect("mail", run=send)
        assert (j.store.history("mail")[-1].phase, is_stored(postgres_url)) == ("late", True)
        j.admin.erase_effect("mail", **BY)
        assert (list(j.store.verify()), is_stored(postgres_url)) == ([], False)
