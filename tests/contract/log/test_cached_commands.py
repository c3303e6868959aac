"""Commands on PostgreSQL, whose first run can get a cached state that another process has changed."""

import contextlib
import operator
from collections.abc import Callable, Iterator
from contextvars import Context
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Journal, Reducer, Refused, SequenceConflictError, Transaction
from journal.errors import InvalidOperationError, OperationRefusedError, StateErasedError
from tests.support.operators import BY
from tests.support.races import Races

Open = Callable[..., Journal]

pytestmark = [pytest.mark.postgres, pytest.mark.slow]

BALANCE = Reducer(int, operator.add, int)


def withdraw(tx: Transaction, cents: int, stream: str | None = "ann") -> None:
    """Check Ann's balance, and append the amount to a stream, if one is named."""
    if tx.load("ann") < cents:
        raise Refused
    if stream is not None:
        tx.append(stream, -cents)


def withdraw_unchecked(tx: Transaction, cents: int) -> None:
    tx.load("ann")
    tx.append("ann", -cents)


def fail_if_unchanged(tx: Transaction, mistake: str) -> Any:
    if tx.load("ann") != 10:
        return tx.append("ann", 1)
    if mistake == "result":
        return "a value"
    if mistake == "event":
        tx.append("ann", object())
    raise {"error": KeyError, "stop": StopIteration}[mistake]


def amounts(j: Journal, stream: str = "ann") -> list[int]:
    return [each.data for each in j.read(stream)]


@pytest.fixture
def other(postgres_url: str) -> Iterator[Journal]:
    """Return a handle with its own cache, as in another process."""
    with journal.open(postgres_url, create=True, state=BALANCE) as handle:
        yield handle


@pytest.fixture
def open_bank(facade: Any, postgres_url: str) -> Iterator[Open]:
    """Return a function that opens a handle which never waits, and has cached Ann's balance of 10."""
    with contextlib.ExitStack() as stack:

        def open_one(**options: Any) -> Journal:
            j: Journal = facade.open(postgres_url, create=True, **{"state": BALANCE, "wait_timeout": 0, **options})
            stack.callback(j.close)
            j.append("ann", 10, op_id="opening")
            j.load("ann")
            return j

        yield open_one


@pytest.mark.parametrize("stream", ["ann", "bob", None])
@pytest.mark.parametrize("is_reset", [False, True])
def test_command_does_not_succeed_on_an_old_state(
    open_bank: Open, other: Journal, stream: str | None, is_reset: bool
) -> None:
    bank = open_bank()
    if is_reset:
        other.store.reset("ann")
    other.append("ann", -1, op_id="fee")
    head = other.head()

    with pytest.raises(Refused):
        bank.execute(withdraw, 10, stream, key="1")

    assert other.head() == head


@pytest.mark.parametrize("stream", ["ann", "bob", None])
def test_command_is_not_refused_on_an_old_state(open_bank: Open, other: Journal, stream: str | None) -> None:
    bank = open_bank()
    other.append("ann", 5, op_id="gift")

    events = bank.execute(withdraw, 15, stream, key="1")

    assert [each.stream for each in events] == ([stream] if stream else [])


@pytest.mark.parametrize("mistake", ["error", "stop", "result", "event"])
def test_error_on_an_old_state_is_discarded(open_bank: Open, other: Journal, mistake: str) -> None:
    bank = open_bank()
    other.append("ann", 5, op_id="gift")

    bank.execute(fail_if_unchanged, mistake, key="1")

    assert amounts(bank) == [10, 5, 1]


@pytest.mark.parametrize(
    "hook,error", [("state", Refused), ("validate", InvalidOperationError), ("authorize", OperationRefusedError)]
)
def test_hook_decides_on_the_current_state(open_bank: Open, other: Journal, hook: str, error: type[Exception]) -> None:
    def apply(balance: int, cents: int) -> int:
        if balance + cents < 0:
            raise Refused
        return balance + cents

    def validate(cents: int, balance: int) -> None:
        if balance + cents < 0:
            raise ValueError("overdrawn")

    def authorize(actor: str, cents: int, balance: int) -> bool:
        return balance + cents >= 0

    hooks = {"state": Reducer(int, apply, int), "validate": validate, "authorize": authorize}
    first, second = [open_bank(**{hook: hooks[hook]}) for _ in range(2)]
    other.append("ann", 5, op_id="gift")

    first.execute(withdraw_unchecked, 15, key="1")
    with pytest.raises(error):
        second.execute(withdraw_unchecked, 10, key="2")

    assert amounts(other) == [10, 5, -15]


@pytest.mark.parametrize("cents,stream", [(1, "ann"), (1, "bob"), (1, None), (11, None)])
def test_erased_state_is_not_used(open_bank: Open, other: Journal, cents: int, stream: str | None) -> None:
    bank = open_bank()
    other.admin.erase_stream("ann", **BY)

    for key in "12":  # The second time, the handle knows of the erasure.
        with pytest.raises(StateErasedError):
            bank.execute(withdraw, cents, stream, key=key)
        with pytest.raises(StateErasedError):
            bank.append("ann", 1, op_id=key)


@pytest.mark.parametrize("stream", ["ann", "bob"])
def test_command_succeeds_after_a_compaction(open_bank: Open, other: Journal, stream: str) -> None:
    bank = open_bank()
    other.store.compact("ann", other.head())

    bank.execute(withdraw, 10, stream, key="1")

    assert (other.load("ann").state, other.load("bob").state) == {"ann": (0, 0), "bob": (10, -10)}[stream]


def test_retry_in_a_process_with_an_old_state_returns_the_first_events(open_bank: Open, other: Journal) -> None:
    bank = open_bank()
    (first,) = other.execute(withdraw, 10, key="1")

    assert bank.execute(withdraw, 10, key="1") == [replace(first, repeated=True)]
    assert amounts(bank) == [10, -10]


class Hook:
    """Lets a test act while a command is running."""

    @staticmethod
    def deciding() -> None:
        pass


def sweep(tx: Transaction) -> None:
    balance = tx.load("ann")
    Context().run(Hook.deciding)
    tx.append("ann", -balance)


def test_stream_that_keeps_changing_raises_sequence_conflict(
    open_bank: Open, other: Journal, monkeypatch: pytest.MonkeyPatch
) -> None:
    bank = open_bank()
    monkeypatch.setattr(Hook, "deciding", lambda: other.append("ann", 1, op_id=str(other.head())))

    with pytest.raises(SequenceConflictError):
        bank.execute(sweep, key="1")


def test_events_are_stored_if_the_epoch_leaves_the_cache_during_the_command(
    open_bank: Open, races: Races, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("journal._engine.log.hooks.EPOCHS_CACHED_MAX", 1)
    bank = open_bank()
    bank.append("bob", 1, op_id="opening")
    bank.store.reset("bob")
    bank.store.reset("ann")
    bank.append("ann", 7, op_id="new")
    races.before(Hook, "deciding", lambda: bank.load("bob"))

    bank.execute(sweep, key="1")

    assert amounts(bank)[-2:] == [7, -7]
    assert list(bank.store.verify(deep=True)) == []
