"""Errors carry their values as attributes, can be pickled, and disclose no payloads or credentials."""

import copy
import os
import pickle
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Literal

import pytest

import journal
from journal import Journal, JournalError, NotPerformed
from tests.support.journals import accept, leave_failed, leave_open
from tests.support.names import ERROR_SUBCLASSES
from tests.support.peer import Peer
from tests.support.stubs import Boom, Stub, unused
from tests.support.threads import BackgroundCall, BlockingStub


def test_errors_derive_from_journal_error() -> None:
    assert issubclass(JournalError, Exception)
    assert [name for name in ERROR_SUBCLASSES if not issubclass(getattr(journal.errors, name), JournalError)] == []


def test_errors_do_not_derive_from_each_other() -> None:
    classes = [getattr(journal.errors, name) for name in ERROR_SUBCLASSES]

    assert [(a, b) for a in classes for b in classes if a is not b and issubclass(a, b)] == []


def test_not_performed_is_not_a_journal_error() -> None:
    assert issubclass(NotPerformed, Exception)
    assert not issubclass(NotPerformed, tuple(getattr(journal.errors, name) for name in ERROR_SUBCLASSES))
    assert "why" in str(NotPerformed("why"))


def identity_conflict(j: Journal) -> None:
    j.append("orders-7", 1, op_id="op-1", actor="ann")
    j.append("orders-7", 2, op_id="op-1", actor="ann")


def sequence_conflict(j: Journal) -> None:
    j.append("orders-7", 1, op_id="op-1")
    j.append("orders-7", 2, op_id="op-2", expected=11)


def invalid_operation(j: Journal) -> None:
    j.append("orders-7", {"amounts": (1, 2)}, op_id="op-1")


def invalid_cursor(j: Journal) -> None:
    j.append("s", 1, op_id="1")
    list(j.read(after=4711))


def unresolved(j: Journal) -> None:
    j.effect(("mail", 7), run=Stub(Boom("boom")), reconcile=unused())


def failed(j: Journal) -> None:
    j.effect(("mail", 7), run=Stub(NotPerformed("refused")), reconcile=unused())


def not_retried(j: Journal) -> None:
    with pytest.raises(Boom):
        j.run_effect(("mail", 7), Stub(Boom("boom")))
    j.run_effect(("mail", 7), unused(), retry_failed=False)


def conflict_of_request(j: Journal) -> None:
    accept(j, ("mail", 7), request=1)
    accept(j, ("mail", 7), request=2)


def conflict_of_guarantee(j: Journal) -> None:
    leave_open(j, ("mail", 7))
    j.run_effect(("mail", 7), unused())


def conflict_of_position(j: Journal) -> None:
    leave_open(j, ("mail", 7))
    j.admin.resolve(("mail", 7), journal.Uncertain(), expected_position=99, actor="ann", reason="r")


def in_flight(j: Journal) -> None:
    errors: list[BaseException] = []

    def inner() -> None:
        try:
            j.effect(("mail", 7), run=unused(), reconcile=unused())
        except JournalError as error:
            errors.append(error)

    j.effect(("mail", 7), run=inner, reconcile=unused())
    raise errors[0]


def closed(j: Journal) -> None:
    j.close()
    j.head()


RAISE: dict[str, tuple[Callable[[Journal], None], str, dict[str, Any], list[str]]] = {
    "identity": (
        identity_conflict,
        "IdentityConflictError",
        {"stream": "orders-7", "op_id": "op-1"},
        ["orders-7", "op-1"],
    ),
    "sequence": (
        sequence_conflict,
        "SequenceConflictError",
        {"stream": "orders-7", "sequence": 1, "expected": 11},
        ["orders-7", "1", "11"],
    ),
    "operation": (
        invalid_operation,
        "InvalidOperationError",
        {"stream": "orders-7", "op_id": "op-1"},
        ["amounts"],
    ),
    "cursor": (invalid_cursor, "InvalidCursorError", {"cursor": 4711, "head": 1}, ["4711", "1"]),
    "unresolved": (
        unresolved,
        "EffectUnresolvedError",
        {"key": ("mail", 7), "reason": "run-failed"},
        ["('mail', 7)", "may have happened"],
    ),
    "failed": (failed, "EffectFailedError", {"key": ("mail", 7)}, ["('mail', 7)"]),
    "not retried": (not_retried, "EffectFailedError", {"key": ("mail", 7)}, ["('mail', 7)"]),
    "request": (conflict_of_request, "EffectConflictError", {"key": ("mail", 7)}, ["('mail', 7)"]),
    "guarantee": (conflict_of_guarantee, "EffectConflictError", {"key": ("mail", 7)}, ["('mail', 7)"]),
    "position": (conflict_of_position, "EffectConflictError", {"key": ("mail", 7)}, ["('mail', 7)", "99"]),
    "in flight": (
        in_flight,
        "EffectInFlightError",
        {"key": ("mail", 7), "pid": os.getpid()},
        ["('mail', 7)", str(os.getpid())],
    ),
    "closed": (closed, "JournalClosedError", {}, []),
}


def raised(j: Journal, name: str) -> JournalError:
    with pytest.raises(JournalError) as caught:
        RAISE[name][0](j)
    return caught.value


@pytest.mark.parametrize("name", RAISE)
def test_error_has_its_values_as_attributes(j: Journal, name: str) -> None:
    _, type_name, attributes, _ = RAISE[name]

    error = raised(j, name)

    assert type(error) is getattr(journal.errors, type_name)
    assert {field: getattr(error, field) for field in attributes} == attributes
    assert {field: type(getattr(error, field)) for field in attributes} == {
        field: type(value) for field, value in attributes.items()
    }


@pytest.mark.parametrize("name", RAISE)
def test_message_names_the_values_and_the_next_step(j: Journal, name: str) -> None:
    message = str(raised(j, name))

    assert [text for text in RAISE[name][3] if text not in message] == []
    happened, _, next_step = message.replace("; ", ". ").partition(". ")
    assert happened
    assert next_step


@pytest.mark.parametrize("name", ["unresolved", "failed", "not retried", "request", "guarantee", "position"])
def test_effect_errors_carry_the_record(j: Journal, name: str) -> None:
    error: Any = raised(j, name)

    assert error.record is not None
    assert error.record.key == ("mail", 7)
    assert error.record == j.get_effect(("mail", 7))


@pytest.mark.parametrize("name", RAISE)
def test_error_survives_pickling(j: Journal, name: str) -> None:
    error = raised(j, name)

    for restored in (pickle.loads(pickle.dumps(error)), copy.copy(error), copy.deepcopy(error)):
        assert (type(restored), str(restored), vars(restored)) == (type(error), str(error), vars(error))


@pytest.mark.lmdb
def test_locked_error_names_the_path(j: Journal, path: Path) -> None:
    with pytest.raises(journal.errors.JournalUsageError) as caught:
        journal.open(path)

    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert path.samefile(error.path)
        assert repr(str(path)) in str(error)


@pytest.mark.lmdb
def test_closed_error_names_the_path(j: Journal, path: Path) -> None:
    assert repr(str(path)) in str(raised(j, "closed"))


@pytest.mark.lmdb
def test_unsupported_format_error_names_the_path(path: Path) -> None:
    path.mkdir()
    (path / "notes.txt").write_text("something else")

    with pytest.raises(journal.errors.UnsupportedFormatError) as caught:
        journal.open(path)

    for error in (caught.value, pickle.loads(pickle.dumps(caught.value))):
        assert path.samefile(error.path)
        assert repr(str(path)) in str(error)


@pytest.mark.slow
def test_in_flight_error_names_the_other_process(
    open_journal: Callable[..., Journal], start_peer: Callable[..., Peer]
) -> None:
    j = open_journal(wait_timeout=0.1)
    peer = start_peer("call", key="k", run=["running", "listen"])
    peer.expect("opened")
    peer.expect("running")
    with pytest.raises(journal.errors.EffectInFlightError) as caught:
        accept(j, "k")

    again = pickle.loads(pickle.dumps(caught.value))

    assert (again.key, again.pid) == ("k", peer.pid)
    assert str(peer.pid) in str(again)


def test_unresolved_error_is_chained_to_its_cause(j: Journal) -> None:
    gate = BlockingStub(Boom("connection reset"))
    owner = BackgroundCall(lambda: j.effect("k", run=gate, reconcile=unused()))
    gate.wait_until_entered()
    gate.open()

    error = owner.error()
    assert isinstance(error.__cause__, Boom)
    assert "connection reset" in str(error.__cause__)


def test_failed_error_gives_the_reason(j: Journal) -> None:
    with pytest.raises(journal.EffectFailedError) as caught:
        j.effect("k", run=Stub(NotPerformed("connection refused")), reconcile=unused())

    assert "connection refused" in f"{caught.value} {caught.value.__cause__}"
    leave_failed(j, "k")


def test_conflict_error_does_not_show_the_proof_or_request(j: Journal) -> None:
    accept(j, "k", "SECRET", request="SECRET 1")

    with pytest.raises(journal.errors.EffectConflictError) as caught:
        accept(j, "k", request="SECRET 2")

    assert "SECRET" not in f"{caught.value} {caught.value!r}"


def test_rejected_value_is_not_quoted(open_journal: Callable[..., Journal], caplog: pytest.LogCaptureFixture) -> None:
    declared: Any = Literal["paid"]
    j = open_journal(events=declared)

    with pytest.raises(journal.errors.InvalidOperationError) as append:
        j.append("s", "SECRET", op_id="1")
    with pytest.raises(journal.EffectUnresolvedError) as effect:
        j.effect("k", run=lambda: "SECRET", returns=declared)

    assert "SECRET" not in repr([append.value, effect.value, list(j.store.log()), caplog.text])


@pytest.mark.parametrize("source", ["run", "not performed", "reconcile", "validate", "reducer"])
def test_copied_exception_text_is_masked_and_redacted(
    open_journal: Callable[..., Journal], caplog: pytest.LogCaptureFixture, source: str
) -> None:
    text = "postgresql://app:SECRET@db/shop rejected PRIVATE"
    cause = NotPerformed(text) if source == "not performed" else Boom(text)
    fail = Stub(cause)
    hooks: dict[str, Any] = {"validate": {"validate": fail}, "reducer": {"state": journal.Reducer(int, fail, int)}}
    j = open_journal(redact=lambda text: text.replace("PRIVATE", "[name]"), **hooks.get(source, {}))
    if source == "reconcile":
        leave_open(j, "k")

    with pytest.raises(JournalError) as caught:
        j.append("s", 1, op_id="1") if source in hooks else j.effect("k", run=fail, reconcile=fail)

    assert "app:***@db/shop rejected [name]" in str(caught.value)
    assert not re.search("SECRET|PRIVATE", repr([caught.value, list(j.store.log()), caplog.text]))
    assert str(cause) == text
