"""Run two releases on one journal, to check what the guide to schema evolution says about `PayoutWithFee`."""

import contextlib
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, Reducer, Transaction
from journal.errors import InvalidOperationError
from tests.integration.docs.listings import listings
from tests.integration.docs.pages import edit
from tests.support.postgres import connect

PAGE = "guides/schema-evolution.md"
OLD_RELEASE = """\
from dataclasses import dataclass
from functools import partial

from journal import Intent
from journal.testing import FakeProvider

bank = FakeProvider()

@dataclass
class Payout:
    cents: int

@dataclass
class Closed:
    pass

Event = Payout | Closed

def net_cents(payout):
    return payout.cents

def intents(event):
    if not isinstance(event.data, Payout):
        return []
    transfer = (event.stream, net_cents(event.data))
    return [Intent(event.effect_key("pay"), partial(bank.deliver, transfer))]
"""
CHANGES = """
@dataclass
class PayoutWithFee(Payout):
    fee: int

Event = Payout | PayoutWithFee | Closed

def net_cents(payout):
    return payout.cents - (payout.fee if isinstance(payout, PayoutWithFee) else 0)
"""


@pytest.fixture(autouse=True)
def _files(tmp_path: Path) -> Iterator[None]:
    """Write the old release as `old_payouts.py`, and the new one as `payouts.py`."""
    (tmp_path / "old_payouts.py").write_text(OLD_RELEASE, encoding="utf-8")
    (tmp_path / "payouts.py").write_text(OLD_RELEASE + CHANGES, encoding="utf-8")
    with listings(PAGE, tmp_path):
        yield


@pytest.fixture
def location(new_journal_location: Callable[[], str]) -> str:
    created = new_journal_location()
    journal.open(created, create=True).close()
    return created


def releases() -> tuple[Any, Any]:
    return import_module("old_payouts"), import_module("payouts")


def append(release: Any, location: str, stream: str, event: object) -> None:
    with journal.open(location, events=release.Event) as j:
        j.append(stream, event, op_id=type(event).__name__)


def pay(release: Any, location: str) -> list[object]:
    """Let a release work as far as it can, and return all the transfers that it has made."""
    with journal.open(location, events=release.Event) as j, contextlib.suppress(InvalidOperationError):
        j.recover("payouts", intents=release.intents, start="beginning")
    return list(release.bank.deliveries())


def test_old_worker_that_starts_later_pays_too_much_if_the_fee_is_a_field(location: str) -> None:
    edit("payouts.py", "    cents: int\n", "    cents: int\n    fee: int = 0\n")
    old, new = releases()
    append(new, location, "ann", new.Payout(1000, fee=100))

    assert pay(old, location) == [("ann", 1000)]


def test_old_worker_leaves_the_subclass_to_the_new_worker(location: str) -> None:
    old, new = releases()
    append(new, location, "bob", new.Payout(500))
    append(new, location, "ann", new.PayoutWithFee(1000, fee=100))

    assert pay(old, location) == [("bob", 500)]
    assert pay(new, location) == [("ann", 900)]


def test_subclass_that_is_missing_from_the_union_is_not_stored_as_its_parent(location: str) -> None:
    edit("payouts.py", "Payout | PayoutWithFee | Closed", "Payout | Closed")
    _, new = releases()

    with pytest.raises(InvalidOperationError):
        append(new, location, "ann", new.PayoutWithFee(1000, fee=100))


def test_hotfix_after_a_rollback_pays_its_own_events_and_waits_at_the_subclass(location: str) -> None:
    edit("old_payouts.py", "    cents: int\n", '    cents: int\n    note: str = ""\n')
    hotfix, new = releases()
    append(new, location, "ann", new.PayoutWithFee(1000, fee=100))
    assert pay(new, location) == [("ann", 900)]

    append(hotfix, location, "bob", hotfix.Payout(500, note="urgent"))
    append(new, location, "cat", new.PayoutWithFee(2000, fee=100))

    assert pay(hotfix, location) == [("bob", 500)]
    assert pay(new, location) == [("ann", 900), ("cat", 1900)]


def test_subclass_that_an_old_worker_has_left_in_the_outbox_is_paid_correctly_by_the_new_one(
    postgres_url: str,
) -> None:
    old, new = releases()
    with journal.open(postgres_url, create=True, events=old.Event) as worker:
        with (
            journal.open(postgres_url, events=new.Event, readonly=True) as web,
            connect(postgres_url) as connection,
            connection.transaction(),
        ):
            web.enqueue(connection, "ann", new.PayoutWithFee(1000, fee=100), op_id="1")
        worker.drain()
    assert pay(old, postgres_url) == []

    assert pay(new, postgres_url) == [("ann", 900)]


def total_of(release: Any) -> Reducer[int]:
    def add(total: int, event: object) -> int:
        return total + (release.net_cents(event) if isinstance(event, release.Payout) else 0)

    return Reducer(initial=int, apply=add, type=int, events=release.Event)


@pytest.mark.parametrize("stream", ["ann", "bob"], ids=["later event", "other stream"])
def test_old_intents_fail_when_they_load_the_subclass(location: str, stream: str) -> None:
    old, new = releases()
    append(new, location, "ann", new.Closed())
    append(new, location, stream, new.PayoutWithFee(1000, fee=100))
    reported: list[int] = []

    def report(j: Journal) -> None:
        def intents(event: Committed) -> list[Intent]:
            total = j.load(stream).state
            return [Intent(("report", stream), lambda: reported.append(total))]

        j.recover("reports", intents=intents, start="beginning")

    with journal.open(location, state=total_of(old)) as j, pytest.raises(InvalidOperationError):
        report(j)
    with journal.open(location, state=total_of(new)) as j:
        report(j)

    assert reported == [900]


def pay_again(tx: Transaction, seller: str) -> None:
    tx.append(seller, import_module("old_payouts").Payout(tx.load(seller)))


def test_old_command_fails_only_on_a_stream_with_the_subclass(location: str) -> None:
    old, new = releases()
    append(new, location, "ann", new.PayoutWithFee(1000, fee=100))
    append(new, location, "bob", new.Payout(500))

    with journal.open(location, state=total_of(old)) as j:
        j.execute(pay_again, "bob", key="bob")
        head = j.head()
        with pytest.raises(InvalidOperationError):
            j.execute(pay_again, "ann", key="ann")

        assert (j.load("bob").state, j.head()) == (1000, head)
