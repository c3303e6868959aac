"""A request that comes back with other content after a restore stops before anything is sent."""

import itertools
import json
import os
import re
import time
import uuid
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import journal
from journal import Committed, Execute, Intent, Journal, NotPerformed, Retry, Transaction
from journal._base import storage
from journal._base.format import packing, tables
from journal.admin import Admin
from journal.errors import EffectConflictError, JournalBusyError
from recovery import Stop
from tests.support.async_adapter import blocking
from tests.support.cli import json_logger
from tests.support.threads import wait_until

BY: dict[str, Any] = {"actor": "eve", "reason": "checked"}


def pay(tx: Transaction, names: list[str]) -> None:
    for name in names:
        tx.append("wages", {"to": name})


def pay_separately(tx: Transaction, names: list[str]) -> None:
    for name in names:
        tx.append(name, {"to": name})


def pay_now(tx: Transaction, names: list[str]) -> None:
    for name in names:
        tx.append("wages", {"to": name, "at": time.time_ns()})


def pay_in_new_stream(tx: Transaction, name: str) -> None:
    tx.append(uuid.uuid4().hex, {"to": name})


def pay_staff(tx: Transaction) -> None:
    pay(tx, os.environ["STAFF"].split())


def file_receipt(tx: Transaction, receipt: str) -> None:
    tx.append("receipts", {"receipt": receipt})


class Payroll:
    """Has a backup from before any wage, and a bank that can look a transfer up by its key."""

    def __init__(self, open_journal: Callable[..., Journal], folder: Path, path: Any) -> None:
        self.log = folder / "old.log"
        self.paid: list[str] = []
        self.lookups = 0
        self.has_request = False
        self._transfers: dict[object, str] = {}
        self._open = partial(open_journal, logger=json_logger(self.log), grace=0)
        self._backup = folder / "backup"
        self._locations = itertools.chain([path], (folder / str(number) for number in itertools.count()))
        self.j = self._open(folder / "live")
        self.j.recover("wages", intents=self.intents)
        self.j.append("opened", {}, op_id="opened")
        self.j.store.backup(self._backup)

    @property
    def admin(self) -> Admin:
        return self.j.admin

    def intents(self, event: Committed) -> list[Intent]:
        if "to" not in event.data:
            return []
        key, name = event.effect_key("pay"), event.data["to"]
        request = {"request": name} if self.has_request else {}
        return [Intent(key, partial(self._pay, key, name), reconcile=partial(self._find, key), **request)]

    def _pay(self, key: object, name: str) -> str:
        self.paid.append(name)
        self._transfers[key] = name
        return name

    def _find(self, key: object) -> str:
        self.lookups += 1
        if key not in self._transfers:
            raise NotPerformed("no such transfer")
        return self._transfers[key]

    def back_up_again(self) -> None:
        self._backup = self._backup.with_name("newer backup")
        self.j.store.backup(self._backup)

    def lose_disk(self) -> None:
        """Pay the stored wages, and then continue with the backup."""
        self.recover()
        location = next(self._locations)
        journal.restore(self._backup, location)
        self.j = self._open(location)

    def confirm(self, **options: Any) -> None:
        self.j.admin.confirm_restored(logs=[self.log], trust_lookups=True, **options, actor="ann", reason="restored")

    def recover(self) -> Stop | None:
        return self.j.recover("wages", intents=self.intents).stopped

    def refusal(self) -> str:
        """Return the error at which `recover` stops."""
        stop = self.recover()
        assert stop
        assert isinstance(stop.error, EffectConflictError)
        return str(stop.error)

    def edit_log(self, pattern: str, replacement: str) -> None:
        text, count = re.subn(pattern, replacement, self.log.read_text(encoding="utf-8"))
        assert count
        self.log.write_text(text, encoding="utf-8")


@pytest.fixture
def payroll(open_journal: Callable[..., Journal], tmp_path: Path, path: Any) -> Payroll:
    return Payroll(open_journal, tmp_path, path)


@pytest.mark.parametrize(
    "command, names",
    [(pay, ["bob", "cyy"]), (pay, ["bob"]), (pay, ["bob", "cy", "dan"]), (pay, []), (pay_separately, ["bob", "cy"])],
    ids=["typo", "shorter", "longer", "empty", "other streams"],
)
def test_mistake_in_a_resubmission_does_not_use_up_its_key(payroll: Payroll, command: Any, names: list[str]) -> None:
    payroll.j.execute(pay, ["bob", "cy"], key="may")
    payroll.lose_disk()
    payroll.confirm()

    with pytest.raises(JournalBusyError, match="the restore has lost the command with key 'may'"):
        payroll.j.execute(command, names, key="may")
    payroll.j.execute(pay, ["bob", "cy"], key="may")

    assert (payroll.admin.release(**BY).still_held, payroll.recover(), payroll.paid) == (0, None, ["bob", "cy"])


def test_mistake_in_a_resubmitted_timer_does_not_use_up_its_id(payroll: Payroll) -> None:
    def schedule(days: int) -> list[Intent]:
        payroll.j.schedule("wages", {"to": "cy"}, after=timedelta(days), op_id="bonus")
        return []

    schedule(30)
    payroll.j.append("bob", {"to": "bob"}, op_id="1")
    payroll.lose_disk()
    payroll.confirm()

    with pytest.raises(JournalBusyError, match="the restore has lost the command"):
        schedule(3)
    assert payroll.j.recover(0, intents=lambda _: schedule(3)).stopped
    schedule(30)

    assert payroll.admin.release(**BY).count == 1


@pytest.mark.parametrize("was_reset", [False, True])
def test_other_command_that_stores_exactly_the_logged_events_is_accepted(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch, was_reset: bool
) -> None:
    if was_reset:
        payroll.j.append("wages", {}, op_id="old")
        payroll.recover()
        payroll.j.store.reset("wages")
        payroll.back_up_again()
    payroll.j.execute(pay, ["bob", "cy"], key="may", actor="client")
    payroll.lose_disk()
    payroll.confirm()
    monkeypatch.setenv("STAFF", "bob cy")

    payroll.j.execute(pay_staff, key="may", actor="operator")

    assert (payroll.admin.release(**BY).still_held, payroll.recover(), payroll.paid) == (0, None, ["bob", "cy"])


def test_new_command_runs_while_the_restore_holds_another_stream(payroll: Payroll) -> None:
    payroll.j.execute(pay_separately, ["bob"], key="may")
    payroll.lose_disk()
    payroll.confirm()

    payroll.j.execute(pay_separately, ["cy"], key="june")

    assert (payroll.recover(), payroll.paid) == (None, ["bob", "cy"])


def test_execute_is_repeated_although_its_arguments_have_changed(payroll: Payroll) -> None:
    receipts = iter(["first", "second"])

    def intents(event: Committed) -> list[Execute]:
        return [Execute(file_receipt, next(receipts), name="file")] if event.stream == "opened" else []

    payroll.j.recover("receipts", intents=intents, start="beginning")
    payroll.j.append("wages", {"to": "bob"}, op_id="1")
    payroll.lose_disk()
    payroll.confirm()

    assert payroll.j.recover("receipts", intents=intents, start="beginning").stopped is None
    assert [event.data for event in payroll.j.read("receipts")] == [{"receipt": "second"}]


@pytest.mark.parametrize("names", [["ann", "bob", "cy"], ["cy"], ["cy", "bob"]], ids=["longer", "shorter", "reordered"])
def test_changed_batch_stops_and_the_advice_pays_everyone_once(payroll: Payroll, names: list[str]) -> None:
    payroll.j.execute(pay, ["bob", "cy"], key="may")
    payroll.lose_disk()
    payroll.j.execute(pay, names, key="may")
    payroll.confirm()

    assert "--ignore-changes" not in payroll.refusal()
    status = payroll.admin.status()
    assert (status.needs_operator, status.cursors[0].reason) == (True, "changed")
    assert (payroll.lookups, list(payroll.j.effects())) == (0, [])

    assert "park and dismiss the changed events" in str(status.cursors[0].advice)
    while stop := payroll.recover():
        payroll.admin.park_event("wages", stop.position, **BY)
        payroll.admin.dismiss_event("wages", stop.position, **BY)
    payroll.admin.release(["wages"], **BY)
    payroll.j.execute(pay, sorted(set(names) - set(payroll.paid)), key="may, the rest")
    assert payroll.recover() is None
    assert sorted(payroll.paid) == sorted({"bob", "cy", *names})


@pytest.mark.slow
def test_longer_batch_stops_in_each_stream_that_the_logs_lack(payroll: Payroll) -> None:
    payroll.j.execute(pay_separately, ["bob"], key="may#1")
    payroll.lose_disk()
    payroll.confirm(look_up_for=0)
    payroll.admin.release(give_up=True, **BY)
    payroll.j.execute(pay_separately, ["ann", "bob"], key="may#1")

    options: dict[str, Any] = {"intents": payroll.intents, "concurrency": 4, "retry": Retry(initial=3600)}
    with payroll.j.consumer("wages", **options):
        wait_until(lambda: payroll.lookups and payroll.admin.status().cursors[0].waiting)

    (waiting,) = payroll.admin.status().cursors[0].waiting
    assert (waiting.stream, waiting.reason, waiting.is_stuck, payroll.paid) == ("ann", "changed", True, ["bob"])


@pytest.mark.parametrize("has_gap", [False, True])
def test_additional_event_of_an_equal_command_stops_only_with_complete_logs(
    payroll: Payroll, monkeypatch: pytest.MonkeyPatch, has_gap: bool
) -> None:
    monkeypatch.setenv("STAFF", "bob")
    payroll.j.append("notes", {}, op_id="note")
    payroll.j.execute(pay_staff, key="may")
    payroll.lose_disk()
    monkeypatch.setenv("STAFF", "bob cy")
    payroll.j.execute(pay_staff, key="may")
    if has_gap:
        payroll.edit_log(r'.*"op_id": "note".*\n', "")
    payroll.confirm(max_missing=1)

    assert (payroll.recover() is None) == has_gap
    assert payroll.paid == (["bob", "cy"] if has_gap else ["bob"])


@pytest.mark.parametrize("method", ["append", "append_all"])
def test_changed_event_stops(payroll: Payroll, method: str) -> None:
    def store(name: str) -> None:
        if method == "append":
            payroll.j.append("wages", {"to": name}, op_id="1")
        else:
            payroll.j.append_all("wages", [("1", {"to": name}), ("2", {"to": "cy"})])

    store("bob")
    payroll.lose_disk()
    store("ann")
    payroll.confirm()

    assert "--dry-run" in payroll.refusal()
    assert "--ignore-changes" not in payroll.refusal()
    assert (payroll.lookups, "ann" in payroll.paid) == (0, False)


def test_changed_request_stops_until_it_is_allowed(payroll: Payroll) -> None:
    def transfer(name: str) -> object:
        return payroll.j.effect("wage", run=lambda: name, reconcile=lambda: "bob", request=name)

    transfer("bob")
    payroll.lose_disk()
    payroll.confirm()

    with pytest.raises(EffectConflictError, match="another request under"):
        transfer("ann")
    assert payroll.j.get_effect("wage") is None
    payroll.j.admin.confirm_restored(ignore_changes=["request"], actor="ann", reason="restored")
    assert transfer("ann") == journal.Accepted("bob", "reconcile")


def test_request_may_change_if_the_logged_attempt_did_nothing(payroll: Payroll) -> None:
    def refuse() -> None:
        raise NotPerformed("down")

    with pytest.raises(journal.EffectFailedError):
        payroll.j.effect("wage", run=refuse, request="bob")
    payroll.lose_disk()
    payroll.confirm()

    outcome = payroll.j.effect("wage", run=lambda: "ann", reconcile=refuse, request="ann")

    assert outcome == journal.Accepted("ann", "run")


def test_request_from_before_the_effect_was_cleared_does_not_count(payroll: Payroll) -> None:
    payroll.j.effect("wage", run=lambda: "bob", request="bob")
    payroll.j.clear_effect("wage", reason="it went to the wrong account")
    payroll.j.effect("wage", run=lambda: "ann", request="ann")
    payroll.lose_disk()
    payroll.confirm()

    outcome = payroll.j.effect("wage", run=str, reconcile=lambda: "ann", request="ann")

    assert outcome == journal.Accepted("ann", "reconcile")


@pytest.mark.slow
def test_equal_repeats_finish_with_another_actor_metadata_and_spelling_after_each_restore(payroll: Payroll) -> None:
    payroll.has_request = True
    payroll.j.execute(pay, ["bob", "cy"], key="may", actor="first")
    payroll.j.append("wages", {"to": "dan", "cents": 100}, op_id="1", metadata={"correlation_id": "first"})

    for actor in ("second", "third"):
        payroll.lose_disk()
        payroll.j.execute(pay, ["bob", "cy"], key="may", actor=actor)
        payroll.j.append("wages", {"cents": 100.0, "to": "dan"}, op_id="1", metadata={"correlation_id": actor})
        payroll.confirm(max_missing=10**9)  # The jump between two restores in one second looks like a gap.

        assert (payroll.recover(), payroll.paid) == (None, ["bob", "cy", "dan"])


@pytest.mark.parametrize("has_request", [False, True])
def test_timestamp_in_a_commands_event_needs_a_request_or_the_option(payroll: Payroll, has_request: bool) -> None:
    payroll.has_request = has_request
    payroll.j.execute(pay_now, ["bob"], key="may")
    payroll.lose_disk()
    payroll.j.execute(pay_now, ["bob"], key="may")
    payroll.confirm()

    if not has_request:
        payroll.refusal()
        payroll.j.admin.confirm_restored(ignore_changes=["event"], actor="ann", reason="restored")

    assert (payroll.recover(), payroll.paid) == (None, ["bob"])


def test_ignored_kinds_accumulate_and_cover_only_the_stored_events(payroll: Payroll) -> None:
    payroll.j.append("wages", {"to": "cy", "at": 1}, op_id="1")
    payroll.j.append("wages", {"to": "bob"}, op_id="2")
    payroll.lose_disk()
    payroll.j.append("wages", {"to": "cy", "at": 2}, op_id="1")
    payroll.confirm(ignore_changes=["event"])
    payroll.j.admin.confirm_restored(ignore_changes=["request"], actor="ann", reason="restored")
    assert payroll.recover() is None

    payroll.j.append("wages", {"to": "ann"}, op_id="2")

    payroll.refusal()


def test_allowing_changes_through_a_harmless_one_stops_at_the_next(payroll: Payroll) -> None:
    payroll.j.append_all("wages", [("1", {"to": "cy", "at": 1}), ("2", {"to": "bob"})])
    payroll.lose_disk()
    cy = payroll.j.append("wages", {"to": "cy", "at": 2}, op_id="1")
    ann = payroll.j.append("wages", {"to": "ann"}, op_id="2")
    payroll.confirm()
    with pytest.raises(ValueError, match="after the journal's end"):
        payroll.j.admin.confirm_restored(
            ignore_changes=["event"], through=ann.position + 1, actor="ann", reason="restored"
        )
    with pytest.raises(ValueError, match="Add ignore_changes"):
        payroll.j.admin.confirm_restored(through=cy.position, actor="ann", reason="restored")

    payroll.j.admin.confirm_restored(ignore_changes=["event"], through=cy.position, actor="ann", reason="restored")

    stop = payroll.recover()
    assert stop
    assert (stop.position, payroll.paid) == (ann.position, ["cy", "bob"])


def test_command_with_a_random_stream_stops_although_a_stored_row_allows_its_change(payroll: Payroll) -> None:
    def allow_changed_commands(reader: storage.Reader, _: object) -> storage.Write:
        restore = storage.read_restored(reader)
        assert restore
        allowed = replace(restore, ignored_changes={"command": reader.head()})
        return storage.Write(rows=[(tables.RESTORED_KEY, packing.encode(allowed))])

    def commit() -> Any:
        yield storage.Decision(allow_changed_commands)

    payroll.j.execute(pay_in_new_stream, "bob", key="may")
    payroll.lose_disk()
    payroll.j.execute(pay_in_new_stream, "bob", key="may")
    payroll.confirm()
    blocking(payroll.j)._run(commit())

    assert "another command" in payroll.refusal()
    assert payroll.paid == ["bob"]


@pytest.mark.parametrize("kinds,error", [("event", TypeError), (["events"], ValueError), (["command"], ValueError)])
def test_invalid_kind_confirms_nothing(payroll: Payroll, kinds: Any, error: type[Exception]) -> None:
    payroll.lose_disk()

    with pytest.raises(error, match="ignore_changes"):
        payroll.confirm(ignore_changes=kinds)
    assert payroll.admin.status().restore_unconfirmed


@pytest.mark.parametrize("has_run_others", [False, True])
def test_wrong_repeat_never_becomes_the_logged_content(payroll: Payroll, has_run_others: bool) -> None:
    payroll.j.append("wages", {"to": "bob"}, op_id="1")
    payroll.lose_disk()
    payroll.j.append("wages", {"to": "ann"}, op_id="1")
    payroll.confirm()
    if has_run_others:
        payroll.j.effect("mail", run=str)
    payroll.lose_disk()

    payroll.j.append("wages", {"to": "ann" if has_run_others else "bob"}, op_id="1")
    payroll.confirm(max_missing=10**9)

    assert (payroll.recover() is not None) == has_run_others
    assert payroll.paid == ["bob"]


@pytest.mark.parametrize("digest", ["", '"content_digest": "[masked]", ', f'"content_digest": "{"0" * 24}", '])
def test_logs_without_usable_digests_stop_nothing(payroll: Payroll, digest: str) -> None:
    payroll.j.append("wages", {"to": "bob", "at": 1}, op_id="1")
    payroll.lose_disk()
    payroll.edit_log(r'"content_digest": "\w+", ', digest)
    payroll.j.append("wages", {"to": "bob", "at": 2}, op_id="1")
    payroll.confirm()

    assert (payroll.recover(), payroll.paid) == (None, ["bob"])


def test_logs_do_not_show_that_two_amounts_are_equal(open_journal: Callable[..., Journal], tmp_path: Path) -> None:
    log = tmp_path / "wages.log"
    for name in ("first", "second"):
        j = open_journal(tmp_path / name, logger=json_logger(log))
        j.append_all("wages", [("ann", {"cents": 987_654_321}), ("bob", {"cents": 987_654_321})])

    lines = [json.loads(line) for line in log.read_text(encoding="utf-8").splitlines()]
    digests = [line["content_digest"] for line in lines if line["event"] == "operation_committed"]
    assert len({digest[:16] for digest in digests}) == len({digest[16:] for digest in digests}) == 4
    assert "987654321" not in str(lines)
