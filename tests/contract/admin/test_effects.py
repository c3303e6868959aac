"""Finding and resolving effects with `Admin`."""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, Committed, Intent, Journal, NotPerformed, Uncertain
from journal.admin import Admin
from journal.errors import EffectConflictError, EffectInFlightError, JournalFullError
from tests.support.journals import accept, leave_failed, leave_open, leave_uncertain
from tests.support.operators import BY
from tests.support.stubs import Clock, Crash, Stub

LOST = NotPerformed("not in the provider's log")


def mail(send: Stub) -> Callable[[Committed], list[Intent]]:
    return lambda _: [Intent("mail", send, idempotent=False, on_uncertain="continue")]


def pass_uncertain_mail(j: Journal, send: Stub) -> None:
    """Let the consumer "mailer" continue past a mail whose first attempt times out."""
    event = j.append("orders", {"to": "bob"}, op_id="7")
    for _ in range(2):
        j.recover("mailer", intents=mail(send), start="beginning")
    assert j.cursor("mailer") == event.position


def test_attention_lists_effects_until_they_are_resolved() -> None:
    with journal.open(":memory:") as j:
        admin, key = j.admin, j.append("orders", {"to": "bob"}, op_id="7").effect_key("mail")
        leave_uncertain(j, key)
        leave_open(j, "open")
        leave_failed(j, "failed")
        assert j.run_effect("running", lambda: admin.status().uncertain) == 2
        assert [(each.op_id, each.data) for each in admin.attention(prefix=("orders",))] == [("7", {"to": "bob"})]
        assert [each.record.key for each in admin.attention(after="failed", limit=1)] == ["open"]
        for effect in admin.attention():
            admin.resolve(effect.record.key, Uncertain(), **BY)
        assert not admin.status().needs_operator
        assert j.store.history(key)[-1].reason == "ticket 7 (by ann)"


def test_timeline_has_exactly_the_records_of_the_event(j: Journal, admin: Admin) -> None:
    pass_uncertain_mail(j, Stub(TimeoutError()))
    (event,) = j.read()
    j.step(event.effect_key("quote"), lambda: 7)
    accept(j, event.effect_key("charge"))
    records = list(j.store.log())

    accept(j, j.append("orders", {}, op_id="8").effect_key("charge"))

    assert admin.timeline("7") == records


def test_invalid_request_changes_nothing(j: Journal, admin: Admin) -> None:
    pass_uncertain_mail(j, Stub(TimeoutError()))
    leave_uncertain(j, "direct")
    before = list(j.store.log())
    requests: list[Any] = [
        (EffectConflictError, lambda: admin.resolve("mail", LOST, expected_position=2, **BY)),
        (EffectConflictError, lambda: admin.resolve("direct", LOST, resend=True, **BY)),
        (EffectConflictError, lambda: admin.resolve("unknown", LOST, **BY)),
        (EffectConflictError, lambda: admin.erase_effect("unknown", **BY)),
        (ValueError, lambda: admin.resolve("mail", Uncertain(), resend=True, **BY)),
        (ValueError, lambda: admin.resolve("mail", LOST, actor="ann", reason="")),
        (ValueError, lambda: admin.resolve("mail", LOST, actor="ann", reason=" ")),
        (ValueError, lambda: admin.resolve("mail", LOST, actor="", reason="checked")),
        (ValueError, lambda: admin.erase_stream("unknown", **BY)),
    ]

    for error, request in requests:
        with pytest.raises(error):
            request()

    assert list(j.store.log()) == before


@pytest.mark.parametrize("answer", ["sent", TimeoutError(), NotPerformed(), Crash()], ids=repr)
def test_resend_makes_exactly_one_attempt(j: Journal, admin: Admin, answer: object) -> None:
    send = Stub(TimeoutError(), answer)
    pass_uncertain_mail(j, send)

    admin.resolve("mail", LOST, resend=True, **BY)
    for _ in range(3):
        with contextlib.suppress(Crash):
            j.recover("mailer", intents=mail(send))

    assert send.count == 2
    status = admin.status()
    is_reported = status.needs_operator or status.uncertain_passed == 1
    assert is_reported == (answer != "sent")


def test_resent_effect_is_resolved_only_at_an_expected_position(j: Journal, admin: Admin) -> None:
    """Otherwise, what a second operator has found out about the first attempt would be applied to the second."""
    send = Stub(TimeoutError())
    pass_uncertain_mail(j, send)
    admin.resolve("mail", LOST, resend=True, **BY)
    j.recover("mailer", intents=mail(send))
    (effect,) = admin.attention()

    with pytest.raises(EffectConflictError, match="sent again"):
        admin.resolve("mail", LOST, **BY)
    assert admin.resolve_all([effect.record.position], LOST, **BY).changed == 0

    admin.resolve("mail", Accepted("sent"), expected_position=effect.record.position, **BY)
    assert j.result("mail") == "sent"


def test_bulk_resolution_takes_only_the_shown_uncertain_effects(j: Journal, admin: Admin) -> None:
    leave_failed(j, "failed")
    for key in ("shown", "changed", "unseen"):
        leave_uncertain(j, key)
    positions = [record.position for record in j.effects() if record.key != "unseen"]
    admin.resolve("changed", LOST, **BY)

    applied = admin.resolve_all(positions, Accepted("ch-1"), **BY)

    assert (applied.changed, applied.unchanged) == (1, 2)
    assert [record.key for record in j.effects() if record.phase == "accepted"] == ["shown"]


@pytest.mark.parametrize("outcome", [LOST, Uncertain()], ids=["not performed", "uncertain"])
def test_correction_cannot_change_the_outcome(j: Journal, admin: Admin, outcome: Any) -> None:
    pass_uncertain_mail(j, Stub(TimeoutError()))
    admin.resolve("mail", Accepted(12345), **BY)

    with pytest.raises(EffectConflictError, match="is accepted"):
        admin.resolve("mail", outcome, expected_position=j.store.history("mail")[-1].position, **BY)


def test_dry_run_raises_like_resolve_and_changes_nothing(open_journal: Callable[..., Journal]) -> None:
    with open_journal() as j:
        pass_uncertain_mail(j, Stub(TimeoutError()))
        accept(j, "charge")
    admin = open_journal(readonly=True).admin

    admin.resolve("mail", LOST, resend=True, actor="preview", reason="preview", dry_run=True)
    with pytest.raises(EffectConflictError, match="is accepted"):
        admin.resolve("charge", LOST, actor="preview", reason="preview", dry_run=True)


def test_status_names_the_process_of_the_oldest_running_effect(j: Journal, admin: Admin, clock: Clock) -> None:
    def charge() -> None:
        clock.advance()
        j.run_effect("a later effect", inspect)

    def inspect() -> None:
        oldest = admin.status().oldest_effect
        assert oldest is not None
        assert oldest.key == "charge"
        assert str(oldest.worker).endswith(f":{os.getpid()}")
        with pytest.raises(EffectInFlightError):
            admin.resolve("charge", LOST, actor="preview", reason="preview", dry_run=True)

    j.run_effect("charge", charge)

    assert admin.status().oldest_effect is None


def test_journal_that_is_out_of_space_needs_an_operator(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True, max_size=2**20) as j:
        assert not j.admin.status().is_full

        with pytest.raises(JournalFullError):
            j.append("filler", "x" * 900_000, op_id="1")

        status = j.admin.status()
        assert status.is_full
        assert status.needs_operator


def test_confirmation_applies_only_to_the_restore_that_the_operator_saw(j: Journal, tmp_path: Path) -> None:
    j.store.backup(tmp_path / "backup")

    with journal.open(tmp_path / "backup") as restored:
        admin = restored.admin
        restore = admin.status().restore
        assert restore is not None
        assert not admin.confirm_restored(expected_id="another", without_logs=True, **BY)
        assert admin.confirm_restored(expected_id=restore.id, without_logs=True, **BY)
        assert admin.status().restore is None
        assert not admin.confirm_restored(**BY)
