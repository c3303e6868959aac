"""Comparing the journal with the provider's own records."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

import journal
from journal import App, Retry
from journal.admin import Admin
from journal.app._engine.queries import audit as report
from journal.testing import ManualClock
from tests.support.incident import handler_of
from tests.support.mailer import BY

HOUR = timedelta(hours=1)


class Bank:
    """An app that pays, and its provider. An order says what goes wrong, as in "dropped-1"."""

    def __init__(self, location: Any, **options: Any) -> None:
        self.clock = ManualClock()
        self.app = app = App(location, clock=self.clock, **options)
        self.records: list[tuple[datetime, str | None, str]] = []

        def send(order: str) -> str:
            attempt = journal.current_attempt()
            if order.startswith("refused") and attempt.attempt == 1:
                raise ConnectionError
            copies = {"dropped": 0, "doubled": 2}.get(order.split("-")[-2], 1)
            self.records += [(self.now(), attempt.idempotency_key, order)] * copies
            if order.startswith("unanswered"):
                raise TimeoutError
            return order

        common: Any = {"once_per": lambda order: order, "not_performed": ConnectionError, "retry": Retry(2)}
        self.pay = app.effect(name="pay", **common)(send)
        self.refund = app.effect(name="refund", idempotent="forever", grace=0, **common)(send)
        self.bill = handler_of(app, name="bill")(lambda order: self.pay(order))  # noqa: PLW0108 - a handler needs a signature

    def now(self) -> datetime:
        return datetime.fromtimestamp(self.clock() / 1e9, UTC)

    def statement(self, since: datetime, until: datetime) -> Iterator[tuple[str | None, str]]:
        return ((key, order) for at, key, order in self.records if since <= at < until)

    def run(self, *orders: str, then: float = 600) -> None:
        self.bill.submit_all((f"{order}@{self.clock()}", order) for order in orders)
        self.app.recover()
        self.clock.advance(then)

    def audit(self, *period: Any) -> list[tuple[str | None, Any]]:
        return sorted((finding.kind, finding.key) for finding in self.app.audit(*period or [HOUR]))


@pytest.fixture
def bank(path: Path) -> Iterator[Bank]:
    bank = Bank(path)
    bank.pay.audit(bank.statement)
    with contextlib.closing(bank.app):
        yield bank


def test_audit_finds_each_kind_and_changes_nothing(bank: Bank) -> None:
    bank.records += [(bank.now(), "f" * 32, "forged"), (bank.now(), None, "by hand")]
    bank.run("good-1", "dropped-1", "doubled-1", "unanswered-1")
    head = bank.app.journal.head()

    findings = sorted(bank.app.audit(HOUR), key=lambda finding: finding.proofs)

    assert [(finding.kind, finding.key, finding.proofs) for finding in findings] == [
        ("missing", ("pay", "dropped-1"), ()),
        ("unknown", None, ("by hand",)),
        ("duplicated", ("pay", "doubled-1"), ("doubled-1", "doubled-1")),
        ("unknown", None, ("forged",)),
        ("found", ("pay", "unanswered-1"), ("unanswered-1",)),
    ]
    assert (findings[0].handler, bank.app.journal.head()) == ("bill", head)


def test_effect_without_an_outcome_is_found_unless_it_is_running(bank: Bank) -> None:
    def take_long() -> list[str]:
        bank.records.append((bank.now(), journal.current_attempt().idempotency_key, "slow"))
        bank.clock.advance(600)
        return [f"{kind} {key}" for kind, key in bank.audit()]

    with pytest.raises(journal.EffectUnresolvedError):
        bank.pay("unanswered-1")
    slow = bank.app.effect(name="slow", once_per=lambda: 1)(take_long)
    slow.audit(bank.statement)

    assert slow() == ["found ('pay', 'unanswered-1')"]


def test_effect_that_several_jobs_share_is_reported_once(bank: Bank) -> None:
    bank.run("dropped-1")
    bank.run("dropped-1")

    assert bank.audit() == [("missing", ("pay", "dropped-1"))]


def test_attempts_within_grace_of_a_bound_are_ignored(bank: Bank) -> None:
    since = bank.now() - timedelta(seconds=59)
    bank.run("dropped-1", "doubled-1")
    bank.run("dropped-2")
    bank.run("dropped-3", "unanswered-3", then=59)

    assert bank.audit(since) == [("missing", ("pay", "dropped-2"))]
    assert bank.audit(since, bank.now() + HOUR) == [("missing", ("pay", "dropped-2"))]


def test_effects_outside_the_period_are_neither_missing_nor_unknown(bank: Bank) -> None:
    bank.run("good-1", "dropped-1", then=7_200)
    bank.records = [(bank.now(), key, order) for _, key, order in bank.records]  # The provider was slow.
    bank.clock.advance(600)
    bank.run("good-2")

    assert bank.audit(HOUR, 900) == []


def test_effect_that_is_resolved_later_belongs_to_the_period_of_its_attempt(bank: Bank) -> None:
    bank.run("unanswered-dropped-1", then=7_200)
    Admin(bank.app.journal).resolve(("pay", "unanswered-dropped-1"), journal.Accepted("a guess"), **BY)
    bank.clock.advance(600)

    assert bank.audit(HOUR) == []
    assert bank.audit(3 * HOUR, HOUR) == [("missing", ("pay", "unanswered-dropped-1"))]


def test_earlier_attempt_counts_only_if_it_may_have_happened(bank: Bank) -> None:
    bank.refund.audit(lambda since, until: [])
    for seconds in (7_200, 600):
        for effect in (bank.pay, bank.refund):
            with contextlib.suppress(ConnectionError):
                effect("refused-dropped-1")
        bank.clock.advance(seconds)

    assert bank.audit() == [("missing", ("pay", "refused-dropped-1"))]


def test_attempt_before_a_key_was_cleared_does_not_count(bank: Bank) -> None:
    bank.refund.audit(lambda since, until: [])
    bank.refund("good-1")
    bank.app.journal.clear_effect(("refund", "good-1"), reason="again")
    bank.clock.advance(7_200)
    bank.refund("good-1")
    bank.clock.advance(600)

    assert bank.audit() == [("missing", ("refund", "good-1"))]


def test_record_of_another_effect_or_a_pruned_one_is_not_unknown(bank: Bank) -> None:
    bank.run("good-1")
    bank.app.journal.prune_effects(settled_before=bank.clock())
    bank.refund("good-2")
    bank.clock.advance(600)

    assert bank.audit() == []


@pytest.mark.parametrize("on_own_loop", [False, True])
def test_audit_function_may_be_async(bank: Bank, on_own_loop: bool) -> None:
    @bank.refund.audit
    async def statement(since: datetime, until: datetime) -> AsyncIterator[tuple[UUID, str]]:
        for key, order in bank.statement(since, until):
            yield UUID(key), order

    async def collect() -> list[journal.values.Finding]:
        return [finding async for finding in bank.app.audit_async(HOUR)]

    bank.refund("doubled-1")
    bank.clock.advance(600)

    findings = asyncio.run(collect()) if on_own_loop else list(bank.app.audit(HOUR))
    assert [finding.kind for finding in findings] == ["duplicated"]


def test_audit_does_not_save_the_declarations_of_a_closed_app(bank: Bank) -> None:
    bank.run("good-1")
    bank.app.close()
    bank.app.schedule(60, name="new")(lambda at: None)

    assert bank.audit() == []
    with journal.open(bank.app._location) as j:
        assert Admin(j).status().schedules == []


def test_time_before_retention_is_refused() -> None:
    bank = Bank(":memory:", retention=HOUR)
    bank.pay.audit(bank.statement)
    with contextlib.closing(bank.app):
        assert bank.audit(HOUR) == []
        with pytest.raises(ValueError, match="before the retention period"):
            bank.audit(3_601)


def test_late_record_of_an_expired_effect_is_not_unknown() -> None:
    bank = Bank(":memory:", retention=HOUR)
    bank.pay.audit(bank.statement)
    with contextlib.closing(bank.app):
        bank.run("good-1", then=30)
        bank.records = [(bank.now(), key, order) for _, key, order in bank.records]  # The provider was slow.
        bank.clock.advance(600)
        bank.run("dropped-1", then=2_980)
        bank.app.recover()

        assert bank.audit(HOUR) == [("missing", ("pay", "dropped-1"))]
        with pytest.raises(ValueError, match="before the retention period"):
            bank.audit(HOUR, 3_590)


def test_audit_that_retention_overtakes_is_refused() -> None:
    bank = Bank(":memory:", retention=HOUR)

    @bank.pay.audit
    def slow_statement(since: datetime, until: datetime) -> Iterator[tuple[str | None, str]]:
        bank.clock.advance(600)
        bank.app.recover()
        return bank.statement(since, until)

    with contextlib.closing(bank.app):
        bank.run("good-1", then=3_300)
        with pytest.raises(ValueError, match="during the audit"):
            bank.audit(HOUR)


def test_effect_that_is_pruned_during_the_audit_is_not_corrupt(monkeypatch: pytest.MonkeyPatch) -> None:
    bank = Bank(":memory:")
    bank.pay.audit(bank.statement)
    read_effects = vars(report)["read_effects"]

    def read_and_prune(*arguments: Any) -> Any:
        states = read_effects(*arguments)
        monkeypatch.undo()
        bank.app.journal.prune_effects(settled_before=bank.clock())
        return states

    with contextlib.closing(bank.app):
        bank.run("doubled-1")
        monkeypatch.setattr(report, "read_effects", read_and_prune)

        assert bank.audit() == []


def test_mistakes_are_rejected() -> None:
    bank = Bank(":memory:")
    listed: list[Any] = [None, ["key"], [(7, "proof")]]
    with contextlib.closing(bank.app):
        with pytest.raises(ValueError, match="no effect has an audit function"):
            bank.audit()
        with pytest.raises(TypeError, match="two arguments"):
            bank.pay.audit(lambda since: [])
        bank.pay.audit(lambda since, until: listed.pop())
        with pytest.raises(ValueError, match="already has"):
            bank.pay.audit(bank.statement)
        for period in ([60, HOUR], [datetime(2025, 1, 1)]):  # noqa: DTZ001 - the mistake
            with pytest.raises(ValueError, match="since"):
                bank.audit(*period)
        while listed:
            with pytest.raises(TypeError, match="must yield pairs"):
                bank.audit()
