"""What a restored journal concludes from an effect's history, over several restores and readings of the logs.

The store takes no part in these decisions, so the tests use only LMDB. `test_restores.py` runs on both stores.
"""

import json
from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Intent, Uncertain
from journal._base.support.times import to_datetime
from tests.support.restores import Placed, Shop, clear, confirm_despite_gaps, deny, refuse

Action = Callable[[Shop], None]

# The files to pass to each confirmation, if the logs are in two files.
READINGS = {
    "together": [["older", "newer"]],
    "older-first": [["older"], ["newer"]],
    "newer-first": [["newer"], ["older"]],
    "newer-again": [["older", "newer"], ["newer"]],
    "older-again": [["older"], ["newer"], ["older"], ["older"]],
}


@pytest.fixture
def targets(tmp_path: Path) -> list[Path]:
    return [tmp_path / "first", tmp_path / "second"]


def call(shop: Shop, run: Callable[[], object], **options: Any) -> None:
    """Call the effect `k` for a new event. `options` replace the default, which is `idempotent=False`."""
    if shop.j.admin.status().held_streams:  # These tests are about the effect, and not about its lost events.
        shop.j.admin.release(["orders"], actor="ann", reason="they can't be resubmitted")
    cursor = shop.j.head()
    shop.j.append("orders", Placed(), op_id=f"after-{int(cursor)}")
    intent = Intent("k", run=run, **(options or {"idempotent": False}))
    shop.j.recover(cursor, intents=lambda _: [intent])


def send(shop: Shop, **options: Any) -> None:
    call(shop, shop.send, **options)


def time_out(shop: Shop, **options: Any) -> None:
    def send_without_reply() -> None:
        shop.send()
        raise TimeoutError

    call(shop, send_without_reply, **options)


def be_refused(shop: Shop, **options: Any) -> None:
    call(shop, refuse, **options)


def look_up(shop: Shop, *, idempotent: Any = False) -> None:
    send(shop, idempotent=idempotent, reconcile=lambda: "found")


def become_uncertain(shop: Shop) -> None:
    assert shop.j.effect("k", run=shop.send) == Uncertain()


def perform(shop: Shop, actions: list[Action]) -> None:
    for action in actions:
        action(shop)


def outcome(shop: Shop) -> Any:
    """Return the result of `k`, or the reason for which it is uncertain."""
    record = shop.j.get_effect("k")
    assert record is not None
    return record.proof if record.phase == "accepted" else shop.doubt()[0]


def lost_effects(shop: Shop) -> int:
    return shop.j.admin.status().lost_effects


def read_logs(shop: Shop, readings: str) -> None:
    for names in READINGS[readings]:
        confirm_despite_gaps(shop.j, [shop.logs[0].with_name(name) for name in names])


def name_actions(value: object) -> str | None:
    return "+".join(action.__name__ for action in value) if isinstance(value, list) else None


# One restore


@pytest.mark.parametrize(
    "lost, redo, expected",
    [
        ([time_out], send, "attempt-lost"),
        ([time_out], look_up, "found"),
        ([time_out, become_uncertain], look_up, "found"),
        ([time_out, become_uncertain, deny], look_up, "found-after-restore"),
    ],
    ids=name_actions,
)
def test_logged_attempt_without_an_outcome_is_not_repeated(
    shop: Shop, lost: list[Action], redo: Action, expected: str
) -> None:
    shop.lose(lambda: perform(shop, lost))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    redo(shop)
    assert (shop.sent, outcome(shop)) == (["mail"], expected)


def test_reason_of_an_operator_is_not_read_as_a_logged_outcome(shop: Shop) -> None:
    def give_up() -> None:
        time_out(shop)
        for reason in ("not-performed", "arguments-changed"):
            record = shop.j.get_effect("k")
            assert record is not None
            shop.j.admin.resolve("k", Uncertain(), expected_position=record.position, actor="ann", reason=reason)

    shop.lose(give_up)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    look_up(shop)
    assert outcome(shop) == "found"


@pytest.mark.parametrize(
    "event, reason, redo, expected",
    [
        ("effect_reported_late", "accepted", send, "result-lost"),
        ("effect_reported_late", "failed", send, "attempt-lost"),
        ("effect_failed", "not-started", look_up, "found-after-restore"),
    ],
)
def test_logged_outcome_of_a_disconnected_process_counts(
    shop: Shop, event: str, reason: str, redo: Action, expected: str
) -> None:
    shop.lose(lambda: be_refused(shop))
    # These lines need an outage of a server, so make them from the line of the refusal.
    (log,) = shop.logs
    log.write_text(log.read_text().replace("effect_failed", event).replace("not-performed", reason))
    shop.j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
    redo(shop)
    assert outcome(shop) == expected


def test_logged_idempotent_attempt_is_looked_up_when_new_effects_are_not(shop: Shop) -> None:
    shop.lose(lambda: time_out(shop, idempotent="forever"))
    shop.j.admin.confirm_restored(logs=shop.logs, look_up_for=0, actor="ann", reason="restored")
    look_up(shop, idempotent="forever")
    assert (shop.sent, outcome(shop)) == (["mail"], "found")


def test_idempotent_effect_that_was_refused_in_the_backup_is_retried_without_a_lookup(shop: Shop) -> None:
    be_refused(shop, idempotent="forever")
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    look_up(shop, idempotent="forever")
    assert outcome(shop) == "mail"


def test_refusal_is_retried_after_a_lookup_has_ruled_out_the_logged_attempt(shop: Shop) -> None:
    shop.lose(lambda: time_out(shop, idempotent=30))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    be_refused(shop, idempotent=30, reconcile=refuse)
    send(shop, idempotent=30)
    assert outcome(shop) == "mail"


def test_refused_repeat_may_have_happened_if_the_backup_is_empty(shop: Shop) -> None:
    shop.back_up()
    send(shop, idempotent="forever")
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    be_refused(shop, idempotent="forever")
    detail = shop.j.admin.describe_effect("k")
    assert detail is not None
    assert detail.may_have_happened


def test_cleared_effect_waits_for_the_confirmation_and_then_runs_without_a_lookup(shop: Shop) -> None:
    send(shop)
    shop.lose()
    clear(shop)
    with pytest.raises(journal.EffectUnresolvedError) as raised:
        shop.j.effect("k", run=shop.send)
    assert raised.value.reason == "restored"
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    look_up(shop)
    assert shop.sent == ["mail", "mail"]


def test_denying_the_attempt_in_the_backup_does_not_rule_out_a_lost_one(shop: Shop) -> None:
    call(shop, lambda: 1 / 0)
    become_uncertain(shop)
    shop.lose(lambda: perform(shop, [deny, send]))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    deny(shop)
    look_up(shop)
    assert shop.sent == ["mail"]


def test_waiting_effect_reports_the_restore_rather_than_its_grace_period(shop: Shop) -> None:
    shop.lose()
    with pytest.raises(journal.EffectUnresolvedError) as raised:
        shop.j.effect("k", run=shop.send, reconcile=shop.find, grace=60)
    assert raised.value.reason == "restored"


def test_logged_effect_without_a_lookup_does_not_wait_for_its_grace_period(shop: Shop) -> None:
    shop.lose(lambda: send(shop))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert shop.j.effect("k", run=shop.send, grace=60) == Uncertain()


def test_cursor_beyond_the_end_of_the_log_is_not_taken_for_a_lost_one(shop: Shop) -> None:
    def check() -> None:
        with pytest.raises(journal.errors.InvalidCursorError) as raised:
            list(shop.j.read(after=shop.j.head() + 1))
        assert raised.value.backup_head is None

    shop.lose(check)
    check()


# Which effects count as lost


@pytest.mark.parametrize("saved, lost", [([be_refused], []), ([send], [clear])], ids=name_actions)
def test_effect_without_an_attempt_after_the_backup_is_not_lost(
    shop: Shop, saved: list[Action], lost: list[Action]
) -> None:
    perform(shop, saved)
    shop.lose(lambda: perform(shop, lost))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 0


def test_refusal_of_the_attempt_in_the_backup_is_not_a_lost_effect(shop: Shop) -> None:
    def back_up_and_refuse() -> None:
        shop.back_up()
        refuse()

    call(shop, back_up_and_refuse)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 0


def test_open_effect_is_no_longer_lost_once_its_lookup_finds_it(shop: Shop) -> None:
    call(shop, shop.back_up)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 1
    look_up(shop)
    assert lost_effects(shop) == 0
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 0


def test_effect_is_not_lost_if_the_logs_are_read_during_its_lookup(shop: Shop) -> None:
    def read_logs_and_find() -> str:
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
        return "found"

    shop.lose(lambda: send(shop))
    shop.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    shop.j.effect("k", run=shop.send, reconcile=read_logs_and_find)
    assert (outcome(shop), lost_effects(shop)) == ("found", 0)


@pytest.mark.parametrize("key", ["k", ("mail", 7)], ids=str)
def test_effect_that_was_redone_and_pruned_is_not_lost(shop: Shop, key: Any) -> None:
    shop.lose(lambda: shop.j.effect(key, run=shop.send))
    shop.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    shop.j.effect(key, run=shop.send, reconcile=shop.find)
    assert shop.j.store.prune_effects(older_than=timedelta(0)) == 1
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 0


@pytest.mark.parametrize(
    "lost, redone",
    [(send, [look_up]), (send, [look_up, clear, be_refused]), (be_refused, [send])],
    ids=name_actions,
)
def test_later_logs_report_nothing_about_an_effect_that_happened_once(
    shop: Shop, lost: Action, redone: list[Action]
) -> None:
    shop.lose(lambda: lost(shop))
    shop.j.admin.confirm_restored(without_logs=True, trust_lookups=True, actor="ann", reason="restored")
    perform(shop, redone)
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert (shop.sent, lost_effects(shop)) == (["mail"], 0)
    assert "lost_effect_repeated" not in shop.logs[0].read_text()


def test_later_logs_do_not_report_the_repeat_of_an_idempotent_effect(shop: Shop) -> None:
    shop.lose(lambda: send(shop, idempotent="forever"))
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    send(shop, idempotent="forever")
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert shop.sent == ["mail", "mail"]
    assert "lost_effect_repeated" not in shop.logs[0].read_text()


# Two restores, each of which takes 60 seconds


@pytest.mark.slow
@pytest.mark.parametrize("readings", ["together", "older-first", "newer-first"])
def test_idempotency_window_starts_at_the_earliest_logged_attempt(shop: Shop, readings: str) -> None:
    shop.lose(lambda: send(shop, idempotent=90))
    shop.rotate_log("older")
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    shop.j.append("orders", Placed(), op_id="later")
    shop.back_up()
    send(shop, idempotent=90)  # After 60 seconds, the provider ignores a duplicate.
    shop.restore()
    shop.rotate_log("newer")
    read_logs(shop, readings)
    send(shop, idempotent=90)  # After 120 seconds, it would not.
    assert (len(shop.sent), outcome(shop)) == (2, "result-lost")


@pytest.mark.slow
@pytest.mark.parametrize("readings", ["older-first", "newer-first", "older-again", "newer-again"])
@pytest.mark.parametrize(
    "older, newer, expected",
    [
        (send, [be_refused], "found"),
        (be_refused, [send], "found"),
        (time_out, [be_refused], "found-after-restore"),
        (send, [look_up, deny], "found-after-restore"),
    ],
    ids=name_actions,
)
def test_order_of_reading_the_logs_does_not_decide_whether_a_found_result_is_accepted(
    shop: Shop, older: Action, newer: list[Action], expected: str, readings: str
) -> None:
    shop.lose(lambda: older(shop))
    shop.rotate_log("older")
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    perform(shop, newer)
    shop.restore()
    shop.rotate_log("newer")
    read_logs(shop, readings)
    look_up(shop)
    assert outcome(shop) == expected


@pytest.mark.slow
@pytest.mark.parametrize("lost, doubt", [(send, "result-lost"), (time_out, "attempt-lost")])
def test_logged_doubt_prevents_a_repeat_without_the_logs_that_caused_it(
    shop: Shop, lost: Callable[..., None], doubt: str
) -> None:
    shop.lose(lambda: lost(shop, idempotent=90))
    shop.clock.advance(60)
    shop.j.append("orders", Placed(), op_id="later")
    shop.back_up()  # A window that started now would still be open after the next restore.
    shop.j.admin.confirm_restored(logs=[shop.rotate_log("older")], actor="ann", reason="restored")
    send(shop, idempotent=90)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    send(shop, idempotent=90)
    assert (shop.sent, outcome(shop)) == (["mail"], doubt)


@pytest.mark.slow
def test_logged_doubt_does_not_hide_the_attempt_that_explains_a_found_result(shop: Shop) -> None:
    shop.lose(lambda: time_out(shop))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    become_uncertain(shop)
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    look_up(shop)
    assert outcome(shop) == "found"


def test_logged_doubt_about_a_found_result_does_not_close_the_idempotency_window(shop: Shop) -> None:
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    send(shop, idempotent=600, reconcile=lambda: "another mail")
    assert outcome(shop) == "found-after-restore"
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    send(shop, idempotent=600)
    assert outcome(shop) == "mail"


@pytest.mark.parametrize("is_allowed", [False, True])
def test_call_with_changed_arguments_is_stopped_again_after_the_next_restore(shop: Shop, is_allowed: bool) -> None:
    def pay(reference: str) -> str:
        intent = Intent("k", run=lambda: shop.send(reference), request=reference, idempotent="forever")
        return str(shop.j.recover(0, intents=lambda _: [intent]).stopped)

    shop.lose(lambda: pay("first"))
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert "(conflict)" in pay("second")
    if is_allowed:
        shop.j.admin.confirm_restored(ignore_changes=["request"], actor="ann", reason="restored")
    shop.restore()
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert "(conflict)" in pay("second")
    assert shop.sent == ["first"]


# The confirmation


def test_second_confirmation_does_not_make_newer_events_look_up(shop: Shop) -> None:
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    cursor = shop.j.head()
    shop.j.append("orders", Placed(), op_id="new")
    shop.j.admin.confirm_restored(look_up_for=0, actor="ann", reason="restored")
    intent = Intent("k", run=shop.send, reconcile=lambda: "another mail")
    shop.j.recover(cursor, intents=lambda _: [intent])
    assert shop.sent == ["mail"]


def test_restored_reports_the_end_of_the_lookups(shop: Shop) -> None:
    def look_up_until(seconds: int) -> datetime | None:
        shop.j.admin.confirm_restored(without_logs=True, look_up_for=seconds, actor="ann", reason="restored")
        restored = shop.j.admin.restored()
        assert restored is not None
        return restored.look_up_until

    shop.lose()
    assert look_up_until(60) == to_datetime(shop.clock() + 60 * 10**9)
    assert look_up_until(0) is None


def test_restore_can_be_confirmed_with_a_clock_at_zero(shop: Shop, tmp_path: Path) -> None:
    shop.j.store.backup(tmp_path / "copy")
    with journal.open(tmp_path / "copy", clock=lambda: 0) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        assert j.effect("k", run=shop.send) == Accepted("mail", "run")


def test_confirming_again_needs_no_write(shop: Shop) -> None:
    shop.lose()
    shop.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    shop.close()
    with journal.open(shop.location, readonly=True) as j:
        assert not j.admin.confirm_restored(actor="ann", reason="to be sure")


# Log files


def test_empty_log_file_is_accepted_beside_another(shop: Shop) -> None:
    shop.lose(lambda: send(shop))
    shop.j.admin.confirm_restored(
        logs=[shop.rotate_log("older"), shop.rotate_log("empty")], actor="ann", reason="restored"
    )
    assert lost_effects(shop) == 1


def test_logs_with_only_the_warning_of_a_failed_effect_confirm_nothing(shop: Shop) -> None:
    shop.lose(lambda: be_refused(shop))
    (log,) = shop.logs
    warnings = [line for line in log.read_text().splitlines(keepends=True) if "error=" in line]
    assert warnings
    log.write_text("".join(warnings))
    with pytest.raises(ValueError, match="no info lines"):
        shop.j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")


def test_line_that_reports_no_commit_does_not_count_as_an_info_line(shop: Shop) -> None:
    shop.lose()
    shop.logs[0].write_text(f"order_is_late journal_id={shop.j.journal_id!r} position=1\n")
    with pytest.raises(ValueError, match="no info lines"):
        shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")


@pytest.mark.parametrize(
    "line",
    [
        "the application has opened journal_id {own}",
        "counting effect_reused journal_id='{own}/orders'",
        "the application logs each journal_id and position",
        "effect_intended journal_id='{other}' position=9 key='{own}' attempt=1 kind='durability/effect'",
    ],
    ids=["own-id", "longer-id", "field-names", "other-journal"],
)
def test_line_that_is_about_no_record_of_the_journal_is_ignored(shop: Shop, line: str) -> None:
    shop.lose()
    with shop.logs[0].open("a") as log:
        log.write(line.format(own=shop.j.journal_id, other="0" * 32) + "\n")
    shop.j.admin.confirm_restored(logs=shop.logs, actor="ann", reason="restored")
    assert lost_effects(shop) == 0


@pytest.mark.parametrize("damage", [{"key": None}, {"position": 2**63}], ids=["key", "position"])
def test_line_with_an_impossible_value_confirms_nothing(shop: Shop, tmp_path: Path, damage: dict[str, Any]) -> None:
    shop.lose()
    fields = {"journal_id": shop.j.journal_id, "position": 9, "key": "k", "attempt": 1, "kind": "durability/effect"}
    damaged = tmp_path / "damaged.log"
    damaged.write_text(json.dumps({"event": "effect_intended", **fields, **damage}) + "\n")
    with pytest.raises(ValueError, match="cannot read line 1"):
        shop.j.admin.confirm_restored(logs=[damaged], actor="ann", reason="restored")
    assert shop.j.admin.status().restore_unconfirmed
