"""Round trips, concurrent decisions, lost replies, owners and lost history."""

import contextlib
import os
import socket
import threading
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

import journal
from journal import Accepted, EffectUnresolvedError, Intent, Journal, NotPerformed
from journal._base.codec.keys import encode_key
from journal._base.format.chain import chain, first_link
from journal._base.format.packing import encode
from journal._base.format.records import AT_MOST_ONCE, INTENT, PrunedRecord, StoredEffectEvent
from journal._base.format.tables import CURSORS, OPEN, STEPS
from journal._base.storage import Decision, Pending, Reader, Receipt, Write, scan_all
from journal._base.support import processes
from journal._engine.effects.late_records import commit_decision
from journal.errors import JournalUnavailableError
from tests.store.postgres.statements import Network, commit, network, step
from tests.support.journals import accept, leave_open, phases, sum_reducer
from tests.support.postgres import sql
from tests.support.postgres_modules import import_postgres
from tests.support.stubs import Stub, unused
from tests.support.threads import BackgroundCall

__all__ = ["network"]

pytestmark = pytest.mark.slow  # Each test creates a schema.

Open = Callable[..., Any]


@pytest.fixture
def open_journal(postgres_url: str) -> Iterator[Open]:
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(journal.open(postgres_url, create=True, grace=0, **options))


@pytest.mark.usefixtures("no_timed_work")
def test_round_trips(open_journal: Open, network: Network) -> None:
    j, trips = open_journal(), network.round_trips

    def recover() -> None:
        assert j.recover(0, stream="s", intents=lambda c: [Intent(c.effect_key("a"), lambda: 1)]).stopped is None

    assert trips(lambda: accept(j, "k")) == 2
    assert trips(lambda: accept(j, "k")) == 1
    assert trips(lambda: j.append("t", 1, op_id="1")) == 1
    assert trips(lambda: j.append("t", 1, op_id="1")) == 1
    assert trips(lambda: j.append("t", 1, op_id="2", expected=1)) == 1
    assert trips(lambda: j.append_all("s", [(str(n), n) for n in range(20)])) == 1
    start, first_states = 1, 1
    assert trips(recover) == start + first_states + 2 * 20
    assert trips(recover) == start + 6  # two events alone, and then two reads ahead


@pytest.mark.parametrize("faults, round_trips", [([], 1), (["request"], 2), (["reply"], 2)])
def test_batch_with_conflicts_is_answered_at_once(
    open_journal: Open, network: Network, faults: Any, round_trips: int
) -> None:
    commit(j := open_journal(), step("b"))
    writes = [step(name) for name in "abca"]
    network.count, network.faults = 0, list(faults)

    a, b, c, again = commit(j, *writes)

    assert network.count == round_trips
    assert (a.position, c.position, j.head()) == (2, 3, 3)
    found = [[row and row.position for row in conflict.rows.values()] for conflict in (b, again)]
    assert found == [[1, None], [2, None]]


def test_decisions_share_their_reads(open_journal: Open, network: Network) -> None:
    def decide(name: str, reader: Reader, _: object) -> Write:
        assert reader.get([CURSORS + b"shared"]) == reader.get([STEPS + encode_key(name)]) == [None]
        return step(name)

    j = open_journal()
    network.count = 0

    results = commit(j, *[Decision(partial(decide, name)) for name in "abcdefgh"])

    assert network.count == 1 + 8 + 1
    assert [receipt.position for receipt in results] == list(range(1, 9))


def test_decision_is_repeated_if_a_prefetched_row_has_changed(open_journal: Open) -> None:
    j, other, seen = open_journal(), open_journal(), []

    def first(reader: Reader, _: object) -> Write:
        reader.get([CURSORS + b"first"])
        other.save_cursor("second", 0)
        return Write()

    def second(reader: Reader, _: object) -> Write:
        seen.append(reader.get([CURSORS + b"second"]) != [None])
        return Write(answer=seen[-1])

    assert commit(j, Decision(first), Decision(second))[1].write.answer
    assert seen == [False, True]


def test_unconfirmed_read_detects_lost_commits(open_journal: Open, postgres_url: str) -> None:
    accept(j := open_journal(), "k")
    reader = open_journal(readonly=True)
    sql(postgres_url, "TRUNCATE log, map")

    assert j._store.unconfirmed().head() == j.head()
    assert j._store.is_restored
    with pytest.raises(journal.errors.JournalClosedError, match="lost commits"):
        reader._store.unconfirmed().head()


def test_receipts_of_a_busy_owner_are_deleted(open_journal: Open, postgres_url: str) -> None:
    j = open_journal()
    for number in range(70):
        commit(j, step(str(number)))
        commit(j, step("0"))  # leaves no receipt

    assert sql(postgres_url, "SELECT count(*) FROM receipts") == [(7,)]  # The first commit stored the secret.


def test_opening_deletes_expired_owners_unless_they_are_needed(open_journal: Open, postgres_url: str) -> None:
    with open_journal() as expired, open_journal() as with_intent, open_journal() as last_writer:
        accept(expired, "a")
        intent = StoredEffectEvent(INTENT, encode_key("open"), 1, 0, 1, 1, AT_MOST_ONCE, with_intent._store.owner)
        commit(with_intent, Write(records=[intent]))
        accept(last_writer, "b")
    sql(
        postgres_url,
        "UPDATE heartbeats SET (opened_at, seen_at, ended_at) = ('2000-01-01', '2000-01-01', '2000-01-01')",
    )

    new = open_journal()

    kept = {j._store.owner for j in (with_intent, last_writer)}
    assert {owner for (owner,) in sql(postgres_url, "SELECT owner FROM receipts")} == kept
    assert {owner.owner for owner in new._store.list_owners()} == {*kept, new._store.owner}


def test_witness_inside_a_pruned_run_is_not_lost_history(open_journal: Open, postgres_url: str) -> None:
    j = open_journal()
    commit(j, step("1"), step("2"))
    idle, reader = open_journal(), open_journal(readonly=True)
    commit(j, *map(step, "345"))
    rows = [(STEPS + encode_key(name), None) for name in "1234"]

    commit(j, Write(rows=rows, rewrites=[(position, PrunedRecord(position, 1)) for position in range(1, 5)]))

    assert sql(postgres_url, "SELECT position FROM log ORDER BY 1") == [(4,), (5,)]
    assert (reader.head(), idle.head(), idle.admin.restored()) == (5, 5, None)
    assert type(commit(idle, step("6"))[0]) is Receipt


def test_reuse_needs_no_lock_and_leaves_no_receipt(open_journal: Open, postgres_url: str) -> None:
    accept(j := open_journal(), "k")
    receipts = sql(postgres_url, "SELECT * FROM receipts")
    sql(postgres_url, "DROP TABLE writer_lock")

    assert j.effect("k", run=unused()) == Accepted("proof", "run")
    assert sql(postgres_url, "SELECT * FROM receipts") == receipts


@pytest.mark.parametrize("first_answer", [True, False])
def test_decision_is_repeated_if_what_it_read_has_changed(open_journal: Open, first_answer: bool) -> None:
    other, seen = open_journal(state=sum_reducer("n")), []

    def authorize(actor: str, operation: Any, state: Any) -> bool:
        seen.append(state.n)
        arguments = ("s" if len(seen) == 1 else "unrelated", [(str(len(seen)), {"n": 5})])
        (thread := threading.Thread(target=other.append_all, args=arguments)).start()
        thread.join()
        return first_answer or state.n == 5

    j = open_journal(state=sum_reducer("n"), authorize=authorize)

    assert j.append("s", {"n": 1}, op_id="a").sequence == 2
    assert (seen, j.load("s").state.n) == ([0, 5], 6)


def test_decision_that_lost_twice_reserves_only_its_range(open_journal: Open, postgres_url: str) -> None:
    j, other, seen = open_journal(), open_journal(wait_timeout=0), []

    def decide(reader: Reader, _: object) -> Write:
        seen.append(len(list(scan_all(reader, OPEN))))
        other.append("unrelated", 1, op_id=str(seen))
        sql(postgres_url, "UPDATE reservations SET expires_at = expires_at + 3600e9")
        other.append("unrelated", 1, op_id=f"{seen} while reserved")
        with contextlib.suppress(journal.errors.JournalBusyError):
            leave_open(other, str(seen))
        return Write()

    j._handle.group.commit([pending := Pending(Decision(decide))])

    assert (type(pending.result), seen) == (Receipt, [0, 1, 2])
    accept(other, "after")


@pytest.mark.parametrize("fault", ["request", "reply"])
def test_lost_message_is_resent_and_applied_once(open_journal: Open, network: Network, fault: str) -> None:
    j = open_journal()
    network.faults = [fault, None] * 3

    assert accept(j, "k") == Accepted("proof", "run")
    assert not j.append("s", 1, op_id="1").repeated
    assert j.head() == 3


@pytest.mark.parametrize("fault, withdrawn", [("request", []), ("reply", ["intent", "failed"])])
def test_unconfirmed_intent_is_withdrawn(open_journal: Open, network: Network, fault: str, withdrawn: Any) -> None:
    j = open_journal(wait_timeout=0)
    network.faults = [fault] * 9

    with pytest.raises(JournalUnavailableError) as caught:
        j.effect("k", run=unused())
    network.faults = []
    accept(j, "k")

    assert caught.value.may_have_committed
    assert phases(j, "k") == [*withdrawn, "intent", "accepted"]


def test_repeated_withdrawal_does_not_end_an_identical_new_intent(
    open_journal: Open, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A heartbeat can prepare a withdrawal, and commit it after the next call for the key has sent it."""
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 3_600)
    j = open_journal(wait_timeout=0, clock=lambda: 1)
    network.faults = ["request"] * 9
    with pytest.raises(JournalUnavailableError):
        j.effect("k", run=unused())
    network.faults = []
    (unsent,) = j._ctx.unsent.values()
    withdrawal = Pending(commit_decision(j._ctx, unsent))

    j.effect("k", run=lambda: j._handle.group.commit([withdrawal]))

    assert (type(withdrawal.result), phases(j, "k")) == (Receipt, ["intent", "accepted"])


@pytest.mark.parametrize("fault", ["request", "reply"])
@pytest.mark.parametrize("trigger", ["call", "close", "heartbeat"])
def test_unrecorded_outcome_is_written_after_a_reconnect(
    open_journal: Open, network: Network, monkeypatch: pytest.MonkeyPatch, fault: str, trigger: str
) -> None:
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 0.05 if trigger == "heartbeat" else 3_600)
    j, other = open_journal(wait_timeout=0), open_journal()
    network.faults = [None, *[fault] * 9]

    with pytest.raises(EffectUnresolvedError, match="outcome could not be committed"):
        accept(j, "k")
    network.faults = []
    if trigger == "close":
        j.close()

    assert (j if trigger == "call" else other).effect("k", run=unused()) == Accepted("proof", "run")
    assert phases(other, "k") == ["intent", "accepted"]


def test_recover_raises_during_an_outage_and_then_continues(open_journal: Open, network: Network) -> None:
    j = open_journal(wait_timeout=0)
    j.append("s", 1, op_id="1")
    intents = [
        Intent("a", lambda: network.faults.extend(["reply"] * 9), reconcile=unused()),
        Intent("b", lambda: 1, reconcile=unused()),
    ]

    with pytest.raises(JournalUnavailableError):
        j.recover(0, intents=lambda _: intents)
    network.faults = []

    assert j.recover(0, intents=lambda _: intents).ran == 1
    assert (phases(j, "a"), phases(j, "b")) == (["intent", "accepted"], ["intent", "failed", "intent", "accepted"])


def test_owner_is_alive_then_silent_then_retired(open_journal: Open, postgres_url: str) -> None:
    j, other = open_journal(), open_journal(wait_timeout=0)

    def take_over() -> Any:
        return other.effect("k", run=lambda: "second", reconcile=Stub(NotPerformed()))

    def run() -> str:
        with pytest.raises(
            journal.errors.EffectInFlightError, match=f"process {os.getpid()} on {socket.gethostname()}"
        ):
            take_over()
        sql(postgres_url, "UPDATE header SET silent_after = '0'")
        with pytest.raises(EffectUnresolvedError, match="no longer responds"):
            take_over()
        other._store.retire_owner(j._store.owner)
        take_over()
        return "first"

    assert j.effect("k", run=run) == Accepted("second", "run")
    late = j.store.history("k")[-1]
    assert (late.phase, late.reason, late.proof, late.attempt) == ("late", "accepted", "first", 1)
    assert (j.get_effect("k").proof, list(j.store.verify())) == ("second", [])
    assert [owner.status for owner in other._store.list_owners()] == ["ended", "silent"]
    with pytest.raises(journal.errors.JournalClosedError, match="retired"):
        j.effect("new", run=unused())

    assert other.admin.acknowledge("k", actor="ann", reason="refunded")
    other.store.prune_effects(older_than=timedelta(0))
    assert ({entry.kind for entry in other.store.log()}, list(other.store.verify())) == ({"pruned"}, [])


@pytest.mark.parametrize("outage", ["noticed", "unnoticed"])
def test_no_owner_is_silent_for_a_full_period_after_an_outage(
    open_journal: Open, postgres_url: str, network: Network, monkeypatch: pytest.MonkeyPatch, outage: str
) -> None:
    """An outage is unnoticed if no heartbeat has failed yet, or if the process itself was suspended."""
    now = 0

    def silence_after(seconds: int) -> list[bool]:
        nonlocal now
        now += seconds * 10**9
        return [store.owner_status(owner).is_silent for owner in (other.owner, 7)]

    monkeypatch.setattr(processes, "uptime_ns", lambda: now)
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 3_600)  # The test sends the heartbeats.
    store, other = open_journal()._store, open_journal()._store
    sql(postgres_url, "UPDATE header SET silent_after = '1 microsecond'")
    assert silence_after(0) == [True, True]

    if outage == "noticed":
        network.faults = ["request"] * 2
        assert not store._send_heartbeat()
    assert silence_after(0 if outage == "noticed" else 2 * 3_600) == [False, False]
    assert store._send_heartbeat()
    assert silence_after(0) == [False, False]
    assert silence_after(1) == [True, True]


def test_unknown_owner_is_silent_until_it_is_retired(open_journal: Open) -> None:
    store = open_journal()._store
    assert store.owner_status(7).is_silent

    store.retire_owner(7)

    assert store.owner_status(7) is None


def assert_held_until_confirmed(j: Journal) -> None:
    with pytest.raises(EffectUnresolvedError, match="a restore may have lost"):
        j.effect("k", run=unused())
    j.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    assert accept(j, "k") == Accepted("proof", "run")


def test_lost_commits_are_detected_after_others_have_written(open_journal: Open, postgres_url: str) -> None:
    j = open_journal(state=sum_reducer("n"))
    j.append("s", {"n": 1}, op_id="1")
    accept(j, "k")
    reader = open_journal(readonly=True)
    sql(postgres_url, "DELETE FROM log; DELETE FROM map; DELETE FROM receipts")
    open_journal().append_all("s", [(name, {"n": 10}) for name in "abcd"])

    assert_held_until_confirmed(j)
    assert j.load("s").state.n == 40
    with pytest.raises(journal.errors.JournalClosedError, match="lost commits"):
        reader.head()


def test_lost_intent_is_written_again_with_its_success(open_journal: Open, postgres_url: str) -> None:
    j = open_journal()

    assert j.effect("k", run=lambda: sql(postgres_url, "TRUNCATE log, map")) == Accepted([], "run")
    assert (
        [entry.fields["phase"] for entry in j.store.log() if entry.kind != "gap"]
        == phases(j, "k")
        == ["intent", "accepted"]
    )


def test_lost_intent_is_not_bound_to_its_request(open_journal: Open, postgres_url: str) -> None:
    """The failover may also have lost the step that made the request, so the next call has another one."""
    j = open_journal()
    j.effect("k", run=lambda: sql(postgres_url, "TRUNCATE log, map"), request="first token")

    assert j.effect("k", run=lambda: 1 / 0, request="second token") == Accepted([], "run")


@pytest.mark.parametrize("first_call", ["load", "append"])
def test_state_from_lost_history_is_discarded(open_journal: Open, postgres_url: str, first_call: str) -> None:
    seen = []

    def replace_history() -> None:
        sql(postgres_url, "TRUNCATE log, map")
        open_journal().append("s", {"n": 10}, op_id="kept")

    def validate(operation: Any, state: Any) -> None:
        seen.append(state.n)
        if seen == [100]:
            BackgroundCall(replace_history).result()

    open_journal().append("s", {"n": 100}, op_id="lost")
    j = open_journal(state=sum_reducer("n"), validate=validate)
    if first_call == "load":
        j.load("s")
        replace_history()
        assert j.load("s").state.n == 10
    j.append("s", {"n": 1}, op_id="new")

    assert j.load("s").state.n == 11


def test_each_mark_holds_the_effects_of_other_handles(open_journal: Open) -> None:
    j, operator = open_journal(), open_journal()

    for _ in range(2):
        operator._store.mark_restored()
        assert_held_until_confirmed(j)
        j.clear_effect("k", reason="next round")


def test_server_computes_the_same_chain_as_other_stores(open_journal: Open, postgres_url: str) -> None:
    accept(j := open_journal(), "k")
    j.append_all("s", [("1", 1), ("2", 2)])
    link = first_link(j.journal_id)

    expected = [(link := chain(link, row.position, row.record, encode(row.record)),) for row in j._store.read_log(0, 9)]

    assert sql(postgres_url, "SELECT digest FROM log ORDER BY position") == expected


@pytest.mark.parametrize(
    "change, table, position",
    [
        ("UPDATE log SET body = set_byte(body, 6, 0) WHERE position = 2", "log", 2),
        ("UPDATE log SET phase = 'failed' WHERE position = 2", "log", 2),
        ("UPDATE log SET sequence = 9 WHERE position = 3", "log", 3),
        ("DELETE FROM log WHERE position = 1", "log", 1),
        ("DELETE FROM map WHERE position = 2", "indexes", None),
    ],
)
def test_verify_finds_a_change(
    open_journal: Open, postgres_url: str, change: str, table: str, position: int | None
) -> None:
    accept(j := open_journal(), "k")
    j.append("s", 1, op_id="1")

    sql(postgres_url, change)

    assert [(finding.table, finding.position) for finding in j.store.verify()] == [(table, position)]


def test_views_match_the_api(open_journal: Open, postgres_url: str) -> None:
    j, payload = open_journal(), {"text": "é\0" * 20_000}
    j.append("s\0", payload, op_id="é" * 200, actor="ann")
    accept(j, ("k", 1), {"id": 7}, request=1)
    leave_open(j, "open")

    operations = sql(postgres_url, "SELECT position, stream, epoch, sequence, op_id, actor, data FROM operations")
    assert operations == [(1, "s\\000", 1, 1, "é" * 200, "ann", payload)]
    for view, count, items in (
        ("effects", "attempts", [j.get_effect(("k", 1)), j.get_effect("open")]),
        ("effect_events", "attempt", j.store.history(("k", 1)) + j.store.history("open")),
    ):
        names = ["position", "phase", count, "guarantee", "via", "proof", "reason", "error", "owner"]
        expected = [tuple(getattr(item, name) for name in names) for item in items]
        assert sql(postgres_url, f"SELECT {', '.join(names)} FROM {view} ORDER BY 1") == expected
    rows = sql(postgres_url, "SELECT key, pid, status FROM effects JOIN owners USING (owner) ORDER BY position")
    assert rows == [('["k",1]', os.getpid(), "alive"), ("open", os.getpid(), "alive")]
