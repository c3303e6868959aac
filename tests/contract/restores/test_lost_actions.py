"""The first confirmation of a restore doesn't undo what an operator has stopped since the backup."""

import re
import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed
from journal.admin import Admin
from tests.support.cli import json_logger

BY: dict[str, Any] = {"actor": "eve", "reason": "paid by hand"}


class Payouts:
    """Owes Ann and Bob a payout. The bank is down until the journal has been restored."""

    def __init__(self, open_journal: Callable[..., Journal], folder: Path, path: Any, *, has_rc6_logs: bool) -> None:
        self.log = folder / "old.log"
        self.paid: list[str] = []
        self.has_rc6_logs = has_rc6_logs
        self._is_down = True
        self._open = partial(open_journal, logger=json_logger(self.log), grace=0, clock=time.time_ns)
        self._backup = folder / "backup"
        self._path = path
        self.j = self._open(folder / "live")
        self.owe("ann")
        self.bob = self.owe("bob")
        self.recover()

    @property
    def admin(self) -> Admin:
        return Admin(Journal(self.j._handle))  # `j` may be an adapter of the async API.

    def owe(self, name: str) -> int:
        return self.j.append(name, "owed", op_id="payout").position

    def recover(self) -> None:
        self.j.recover("payouts", intents=self._intents, start="beginning")

    def _intents(self, event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("pay"), partial(self._pay, event.stream), idempotent=False)]

    def _pay(self, name: str) -> None:
        if self._is_down:
            raise NotPerformed("the bank is down")
        self.paid.append(name)

    def act(self, *actions: str) -> None:
        admin = self.admin
        calls: dict[str, Callable[..., object]] = {
            "pause": partial(admin.pause, "payouts"),
            "resume": partial(admin.resume, "payouts"),
            "skip ann": partial(admin.skip_event, "payouts", 1),
            "skip bob": partial(admin.skip_event, "payouts", self.bob, force=True),
            "dismiss bob": partial(admin.dismiss_stream, "payouts", "bob"),
            "resend bob": partial(admin.resend_stream, "payouts", "bob"),
            "pass ann": partial(admin.move_cursor, "payouts", 1),
            "pass all": partial(admin.move_cursor, "payouts", "end"),
            "delete": partial(admin.move_cursor, "payouts", None),
        }
        for action in actions:
            calls[action](**BY)

    def back_up(self) -> None:
        self.j.backup(self._backup)

    def restore(self) -> None:
        if self.has_rc6_logs:
            self.log.write_text(re.sub(r'"action_at": \d+, ', "", self.log.read_text()))
        journal.restore(self._backup, self._path)
        self.j = self._open(self._path)
        self._is_down = False

    def confirm(self) -> None:
        self.j.confirm_restored(logs=[self.log])

    def refusal(self) -> str:
        with pytest.raises(ValueError, match="would undo what an operator did") as raised:
            self.confirm()
        assert self.admin.status().restore_unconfirmed
        return str(raised.value)


@pytest.fixture(params=["present logs", "rc6 logs"])
def payouts(request: pytest.FixtureRequest, open_journal: Callable[..., Journal], tmp_path: Path, path: Any) -> Payouts:
    return Payouts(open_journal, tmp_path, path, has_rc6_logs=request.param == "rc6 logs")


@pytest.mark.parametrize(
    "action,named,paid",
    [
        ("dismiss bob", "the dismissal of event 'payout' in stream 'bob'", ["ann"]),
        ("skip ann", "the skip of event 'payout' in stream 'ann'", ["bob"]),
        ("pass ann", "the move of the cursor", ["bob"]),
        ("pause", "the pause", []),
    ],
    ids=["dismiss", "skip", "move", "pause"],
)
def test_confirmation_is_refused_until_the_action_is_repeated(
    payouts: Payouts, action: str, named: str, paid: list[str]
) -> None:
    payouts.back_up()
    payouts.act(action)
    payouts.restore()
    payouts.recover()
    assert f"{named} (consumer 'payouts')" in payouts.refusal()

    payouts.act(action)
    payouts.confirm()
    payouts.recover()

    assert payouts.paid == paid


def test_actions_that_the_backup_has_or_that_were_taken_back_need_no_repeat(payouts: Payouts) -> None:
    payouts.act("skip ann", "pause", "resume")
    payouts.recover()
    payouts.back_up()
    payouts.act("pause", "dismiss bob", "resend bob", "resume")
    payouts.restore()

    payouts.confirm()
    payouts.recover()

    assert payouts.paid == ["bob"]


def test_earlier_actions_in_the_backup_do_not_hide_equal_lost_ones(payouts: Payouts) -> None:
    payouts.act("pause", "dismiss bob", "resend bob", "resume")
    payouts.back_up()
    payouts.act("pause", "dismiss bob")
    payouts.restore()

    assert re.search(r"the pause .* the dismissal", payouts.refusal())


def test_new_pause_allows_the_confirmation_and_a_later_repeat(payouts: Payouts) -> None:
    payouts.act("pause")
    payouts.back_up()
    payouts.act("dismiss bob", "resume")
    payouts.restore()
    assert "pause it again" in payouts.refusal()

    payouts.act("resume", "pause")
    payouts.confirm()
    payouts.act("skip bob", "resume")
    payouts.confirm()  # Only the first confirmation checks the actions.
    payouts.recover()

    assert payouts.paid == ["ann"]


def test_dismissal_of_a_lost_event_is_repeated_at_its_new_position(payouts: Payouts) -> None:
    payouts.back_up()
    payouts.owe("cy")
    payouts.admin.dismiss_stream("payouts", "cy", **BY)
    payouts.restore()
    payouts.refusal()
    position = payouts.owe("cy")
    payouts.recover()

    payouts.admin.skip_event("payouts", position, force=True, **BY)
    payouts.refusal()
    payouts.admin.dismiss_event("payouts", position, **BY)
    payouts.confirm()
    payouts.recover()

    assert payouts.paid == ["ann", "bob"]


def test_shorter_move_does_not_count_as_the_repeat(payouts: Payouts) -> None:
    payouts.back_up()
    payouts.owe("cy")
    payouts.act("pass all")
    payouts.restore()
    payouts.owe("cy")

    payouts.act("pass ann")
    payouts.refusal()
    payouts.act("pass all")
    payouts.confirm()


def test_consumers_that_were_created_or_deleted_since_the_backup_are_checked(payouts: Payouts) -> None:
    payouts.back_up()
    for name in ("new", "gone"):
        payouts.j.recover(name, intents=lambda _: [], start="end")
    payouts.admin.pause("new", **BY)
    payouts.admin.move_cursor("gone", None, **BY)
    payouts.act("dismiss bob", "delete")
    payouts.restore()
    assert "the deletion of the cursor (consumer 'payouts')" in payouts.refusal()

    payouts.act("delete")

    assert "after the backup: the pause (consumer 'new'). " in payouts.refusal()


def test_resume_in_another_file_counts_only_if_the_lines_have_times(payouts: Payouts, tmp_path: Path) -> None:
    payouts.back_up()
    payouts.act("pause", "resume")
    payouts.restore()
    lines = payouts.log.read_text().splitlines(keepends=True)
    other = tmp_path / "other.log"
    other.write_text("".join(line for line in lines if '"resume"' in line))
    payouts.log.write_text("".join(line for line in lines if '"resume"' not in line))

    if payouts.has_rc6_logs:
        with pytest.raises(ValueError, match="the pause"):
            payouts.j.confirm_restored(logs=[payouts.log, other])
    else:
        payouts.j.confirm_restored(logs=[other, payouts.log])


def test_unfinished_resend_must_be_repeated(payouts: Payouts) -> None:
    payouts.act("dismiss bob")
    payouts.back_up()
    payouts.act("resend bob")
    payouts.restore()
    assert "the resend of event 'payout' in stream 'bob'" in payouts.refusal()

    payouts.admin.retry_consumer("payouts", skipped=payouts.bob, **BY)
    payouts.confirm()
    payouts.recover()

    assert sorted(payouts.paid) == ["ann", "bob"]


@pytest.mark.parametrize("op_id", ["bonus", "wages"])
def test_cancelled_timer_must_be_cancelled_again(payouts: Payouts, op_id: str) -> None:
    def declare_wages() -> None:
        payouts.j.cron("cy", "owed", "0 0 1 1 *", "UTC", name="wages")

    declare_wages()
    payouts.j.schedule("cy", "owed", after=timedelta(hours=1), op_id="bonus")
    payouts.back_up()
    payouts.admin.cancel_timer("cy", op_id, **BY)
    payouts.restore()
    assert f"the cancellation of timer {op_id!r} in stream 'cy'" in payouts.refusal()

    payouts.admin.cancel_timer("cy", op_id, **BY)
    declare_wages()
    payouts.confirm()
