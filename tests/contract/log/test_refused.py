"""`Refused` from a reducer or from `validate`."""

import operator
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import pytest

import journal
from journal import Journal, Reducer, Refused, Transaction
from journal.errors import InvalidOperationError

Open = Callable[..., Journal]


@dataclass(frozen=True)
class NoFunds(Refused):
    missing: int


def apply(balance: int, cents: int) -> int:
    if balance + cents < 0:
        raise NoFunds(-balance - cents)
    return balance + cents


def validate(cents: int, balance: int) -> None:
    apply(balance, cents)


def debit(tx: Transaction, cents: int) -> None:
    tx.append("ann", -cents)


def debit_and_load(tx: Transaction, cents: int) -> None:
    debit(tx, cents)
    tx.load("ann")


def row(number: int, cents: int) -> dict[str, Any]:
    return {"stream": "ann", "op_id": str(number), "at": "2019-05-15T17:20:40Z", "data": cents}


BALANCE = Reducer[int](int, apply, int)
RULES: dict[str, dict[str, Any]] = {
    "reducer": {"state": BALANCE},
    "validate": {"state": Reducer(int, operator.add, int), "validate": validate},
}
DEBITS: dict[str, Callable[[Journal], object]] = {
    "append": lambda j: j.append("ann", -5, op_id="debit"),
    "append_all": lambda j: j.append_all("ann", [("fee", -1), ("debit", -4)]),
    "append_across": lambda j: j.append_across([("bob", "credit", 5), ("ann", "debit", -5)]),
    "execute": lambda j: j.execute(debit, 5, key="debit"),
    "execute and load": lambda j: j.execute(debit_and_load, 5, key="debit"),
    "import_events": lambda j: j.store.import_events([row(1, -5)]),
}


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("call", DEBITS)
def test_new_event_is_refused_but_its_repeat_is_not(open_journal: Open, rule: str, call: str) -> None:
    j = open_journal(**RULES[rule])
    j.append("ann", 3, op_id="first")

    with pytest.raises(NoFunds) as raised:
        DEBITS[call](j)
    assert (raised.value.missing, j.head()) == (2, 1)

    j.append("ann", 2, op_id="second")
    DEBITS[call](j)
    DEBITS[call](j)
    assert j.load("ann").state == 0


@pytest.mark.parametrize("rule", RULES)
def test_import_names_the_refused_row(open_journal: Open, rule: str) -> None:
    with pytest.raises(NoFunds) as raised:
        open_journal(**RULES[rule]).store.import_events([row(1, 3), row(2, -5), row(3, 9)])

    assert "event 2 of the import" in raised.value.__notes__[0]


def test_refusal_of_a_stored_event_is_an_invalid_operation(open_journal: Open) -> None:
    old = open_journal()
    old.append("ann", -5, op_id="1")
    old.close()
    j = open_journal(state=BALANCE)

    for call in (lambda: j.load("ann"), lambda: j.load("ann", before=2), lambda: j.append("ann", 9, op_id="2")):
        with pytest.raises(InvalidOperationError) as raised:
            call()
        assert (raised.value.position, raised.value.__cause__) == (1, NoFunds(5))


def test_refusal_of_the_initial_state_is_an_invalid_operation(open_journal: Open) -> None:
    j = open_journal(state=Reducer(lambda: apply(0, -1), apply, int))

    with pytest.raises(InvalidOperationError, match="initial state"):
        j.append("ann", 1, op_id="1")


@pytest.mark.slow
@pytest.mark.postgres
def test_refusal_from_a_stale_state_is_discarded(empty_postgres_journal: str) -> None:
    with (
        journal.open(empty_postgres_journal, state=BALANCE) as j,
        journal.open(empty_postgres_journal, state=BALANCE) as other,
    ):
        j.append("ann", 1, op_id="1")
        other.append("ann", 9, op_id="2")

        assert j.append("ann", -5, op_id="3").sequence == 3
