"""What a restore does to handled failures, and to the effects that their handlers have undone."""

import json
import sqlite3
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, EffectFailedError, Intent, Journal, NotPerformed
from journal.contrib import sql
from journal.errors import EffectConflictError
from tests.support.cli import json_logger
from tests.support.stubs import Clock
from tests.support.trips import BY, COMPENSATED, Agency, key


class LoggingAgency(Agency):
    """An agency with one order. It moves to the store under test when it is restored."""

    def __init__(self, open_journal: Callable[..., Journal], folder: Path, path: Any) -> None:
        self.log = folder / "old.log"
        self._backup = folder / "backup"
        self._open_journal = open_journal
        self._path = path
        super().__init__(open_journal(folder / "live", logger=json_logger(self.log)))
        self.order()

    def back_up(self) -> None:
        self.j.store.backup(self._backup)

    def restore(self) -> None:
        journal.restore(self._backup, self._path)
        self.j = self._open_journal()
        self.requests.clear()
        self.lookups.clear()
        self.handled.clear()

    def lose_next_recovery(self, **options: Any) -> None:
        self.back_up()
        self.recover()
        self.restore()
        self.j.admin.confirm_restored(logs=[self.log], **options, actor="ann", reason="restored")

    def only_charge(self) -> None:
        self.intents = lambda event: [self.charge(event), self.step(event, "tickets")]


@pytest.fixture
def agency(open_journal: Callable[..., Journal], tmp_path: Path, path: Any) -> LoggingAgency:
    return LoggingAgency(open_journal, tmp_path, path)


@pytest.mark.slow
@pytest.mark.parametrize("idempotent", [False, "forever"])
@pytest.mark.parametrize("backed_up_error", [None, TimeoutError, NotPerformed])
def test_handled_failure_is_recorded_again_without_asking_the_provider(
    agency: LoggingAgency, idempotent: object, backed_up_error: type[Exception] | None
) -> None:
    agency.only_charge()
    agency.charge_options = {"idempotent": idempotent}
    if backed_up_error:
        agency.errors["charge"].append(backed_up_error("down"))
        agency.recover()
    agency.back_up()
    agency.decline()
    agency.recover()
    agency.recover()  # After a timeout, this confirms the failure.
    (original,) = agency.handled
    agency.restore()
    assert (agency.stop_reason(), agency.handled) == ("unresolved", [])
    agency.j.admin.confirm_restored(logs=[agency.log], actor="ann", reason="restored")

    assert agency.stop_reason() is None

    assert (agency.requests, agency.lookups) == ([], ["cancel-hotel", "cancel-flight"])
    assert [error.reason for error in agency.handled] == [original.reason]
    status = agency.admin.status()
    assert (status.needs_operator, status.lost_effects) == (False, 0)
    assert list(agency.j.store.verify()) == []


@pytest.mark.parametrize("was_handled, reason", [(True, "conflict"), (False, None)])
def test_log_decides_whether_a_failure_was_handled(
    agency: LoggingAgency, was_handled: bool, reason: str | None
) -> None:
    agency.only_charge()
    agency.charge_options = {} if was_handled else {"on_permanent_failure": None}
    agency.decline()
    agency.lose_next_recovery()
    agency.charge_options = {"on_permanent_failure": None} if was_handled else {}

    assert agency.stop_reason() == reason
    assert (agency.requests, agency.handled) == ([], [])


@pytest.mark.slow
@pytest.mark.parametrize("is_cleared", [False, True])
def test_handled_failure_stays_final_if_the_backup_has_it_as_uncertain(agency: LoggingAgency, is_cleared: bool) -> None:
    agency.only_charge()
    agency.charge_options = {"reconcile": lambda: None}
    agency.errors["charge"].append(TimeoutError())
    agency.recover()
    assert agency.stop_reason() == "uncertain"
    agency.back_up()
    agency.admin.resolve(key("charge"), NotPerformed("checked"), **BY)
    agency.decline()
    agency.recover()
    agency.restore()
    agency.j.admin.confirm_restored(logs=[agency.log], actor="ann", reason="restored")

    with pytest.raises(EffectConflictError, match="Resolve it as not performed"):
        agency.admin.resolve(key("charge"), Accepted("receipt"), **BY)
    if is_cleared:
        agency.j.clear_effect(key("charge"), reason="checked")
    else:
        agency.admin.resolve(key("charge"), NotPerformed("checked"), **BY)

    assert (agency.stop_reason(), agency.requests) == (None, [])
    assert agency.get_effect("charge").reason == "handled"


def test_failed_compensation_raises_the_alarm_again(agency: LoggingAgency) -> None:
    agency.only_charge()
    agency.decline()
    agency.decline("cancel-hotel")
    agency.lose_next_recovery()

    assert (agency.stop_reason(), agency.requests) == (None, [])
    assert [each.record.reason for each in agency.admin.attention()] == ["compensation-failed"]


@pytest.mark.slow
@pytest.mark.parametrize("is_open_in_backup", [False, True])
def test_cancelled_booking_is_not_booked_again(agency: LoggingAgency, is_open_in_backup: bool) -> None:
    if is_open_in_backup:
        agency.errors["flight"].append(TimeoutError())
        agency.recover()
    agency.decline()
    agency.lose_next_recovery(pass_logged=True)

    for booking in ("flight", "hotel"):
        assert agency.stop_reason() == "uncertain"
        assert agency.get_effect(booking).reason == "success-denied"
        agency.admin.resolve(key(booking), Accepted(booking), **BY)

    assert (agency.stop_reason(), agency.requests) == (None, [])


@pytest.mark.slow
@pytest.mark.parametrize("is_open_in_backup", [False, True])
def test_operator_can_let_a_denied_success_run_again(agency: LoggingAgency, is_open_in_backup: bool) -> None:
    if is_open_in_backup:
        agency.errors["flight"].append(TimeoutError())
        agency.recover()
    agency.decline()
    agency.lose_next_recovery()
    agency.recover()

    agency.admin.resolve(key("flight"), NotPerformed("the provider was restored too"), **BY)
    agency.recover()

    assert agency.requests == ["flight"]


@pytest.mark.parametrize("idempotent, requests", [("forever", ["flight"]), (3600, ["flight"]), (1, [])])
def test_denied_success_is_repeated_only_while_it_is_idempotent(
    agency: LoggingAgency, clock: Clock, idempotent: object, requests: list[str]
) -> None:
    agency.intents = lambda event: [agency.step(event, "flight", idempotent=idempotent), agency.charge(event)]
    agency.decline()
    agency.lose_next_recovery()
    clock.advance(60 * 10**9)

    agency.recover()

    assert agency.requests == requests


def test_interrupted_repeat_of_a_denied_success_ends_with_its_window(agency: LoggingAgency, clock: Clock) -> None:
    agency.intents = lambda event: [agency.step(event, "flight", idempotent=30), agency.charge(event)]
    agency.decline()
    agency.lose_next_recovery()
    agency.errors["flight"].append(TimeoutError())
    agency.recover()
    clock.advance(60 * 10**9)

    assert (agency.stop_reason(), agency.requests) == ("uncertain", ["flight"])


def test_sql_once_refills_a_database_that_was_restored_too(agency: LoggingAgency) -> None:
    with closing(sqlite3.connect(":memory:", check_same_thread=False)) as database:
        database.execute("CREATE TABLE sales (trip)")
        sql.install(database)
        insert = partial(sql.once, database, lambda: database.execute("INSERT INTO sales VALUES (1)").rowcount)
        agency.intents = lambda _: [Intent("sale", insert, idempotent="forever")]
        agency.lose_next_recovery()
        database.executescript("DELETE FROM sales; DELETE FROM journal_once")

        assert agency.stop_reason() is None
        assert database.execute("SELECT * FROM sales").fetchall() == [(1,)]


def test_pass_logged_does_not_pass_an_effect_with_a_handler(agency: LoggingAgency) -> None:
    agency.charge_options = {"reconcile": lambda: None}
    agency.lose_next_recovery(pass_logged=True)

    assert agency.stop_reason() == "uncertain"


def test_success_in_later_logs_raises_the_alarm_until_it_is_acknowledged(agency: LoggingAgency) -> None:
    agency.charge_options = {"reconcile": None, "idempotent": False}
    agency.back_up()
    agency.recover()
    agency.restore()
    agency.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    agency.decline()
    agency.recover()
    assert agency.requests == COMPENSATED[2:]

    agency.j.admin.confirm_restored(logs=[agency.log], actor="ann", reason="restored")

    assert agency.admin.status().needs_operator
    with pytest.raises(EffectFailedError):
        agency.j.result(key("charge"))
    assert agency.admin.acknowledge(key("charge"), **BY)
    assert agency.admin.status().missing_effects == 1  # The tickets were sent too.
    assert agency.admin.acknowledge(key("tickets"), **BY)
    assert not agency.admin.status().needs_operator


@pytest.mark.parametrize("is_refunded", [False, True])
def test_logged_late_success_raises_the_alarm_and_sends_no_tickets(agency: LoggingAgency, is_refunded: bool) -> None:
    agency.only_charge()
    agency.decline()
    agency.back_up()
    agency.recover()
    lines = [json.loads(line) for line in agency.log.read_text().splitlines()]
    (failure,) = (line for line in lines if line.get("reason") == "handled")
    late = failure | {"event": "effect_reported_late", "reason": "accepted", "position": agency.j.head() + 1}
    with agency.log.open("a") as file:
        print(json.dumps(late), file=file)
    agency.restore()
    agency.j.admin.confirm_restored(logs=[agency.log], actor="ann", reason="restored")
    if is_refunded:  # A second alarm would ask for a second refund.
        assert agency.admin.acknowledge(key("charge"), **BY)

    assert (agency.stop_reason(), agency.requests) == (None, [])
    assert [each.effect.record.reason for each in agency.admin.duplicates()] == ([] if is_refunded else ["handled"])
    assert list(agency.j.store.verify()) == []
