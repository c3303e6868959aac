"""`journal store confirm-restored` with the logs of the journal that was lost."""

from __future__ import annotations

import contextlib
import gzip
import json
import logging
import os
import re
import shlex
import subprocess
import sys
import tracemalloc
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from tests.support.cli import json_logger, printed_command, run, run_json
from tests.support.consumers import run_consumer
from tests.support.threads import wait_until

CONFIRM = ("store", "confirm-restored", "copy", "--reason", "disk failure")
LOG = Path("old.log")
SIGNED: dict[str, Any] = {"actor": "ann", "reason": "asked"}


@pytest.fixture(params=["text", "json"])
def live(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Journal]:
    monkeypatch.chdir(tmp_path)
    logger = logging.Logger("old", logging.INFO)  # noqa: LOG001 - no other test may share it
    with contextlib.closing(logging.FileHandler(LOG)) as handler:
        logger.addHandler(handler)
        with journal.open(
            "live", create=True, grace=0, logger=logger if request.param == "text" else json_logger(LOG)
        ) as j:
            yield j


@pytest.fixture
def intent(live: Journal) -> str:
    """Lose the effect `mail-17`, and return the line of its intent."""
    live.store.backup("copy")
    live.effect("mail-17", run=lambda: "sent")
    return next(line for line in LOG.read_text().splitlines(keepends=True) if "effect_intended" in line)


def open_account(tx: journal.Transaction) -> None:
    tx.append("eve", 1)


def pay(tx: journal.Transaction, name: str) -> None:
    tx.append(name, "paid")


def is_confirmed() -> bool:
    with journal.open("copy", readonly=True) as j:
        return j.admin.status().restore is None


def call(key: str, **options: Any) -> Any:
    with journal.open("copy", grace=0) as j:
        return j.effect(key, run=lambda: "sent again", **options)


def losses(*names: str) -> list[tuple[Any, ...]]:
    *items, report = run_json(*CONFIRM, "--dry-run", "--logs", LOG, "--logs", LOG)
    assert (report["confirmed"], is_confirmed()) == (False, False)
    return [(item["lost"], *(item[name] for name in names if name in item)) for item in items]


def test_dry_run_lists_only_the_events_and_erasures_that_were_lost(live: Journal) -> None:
    admin = live.admin
    live.append("ann", 1, op_id="1")
    admin.erase_stream("ann", **SIGNED)
    live.append("bob", 1, op_id="2")
    live.step("quote", lambda: 1)
    live.store.backup("copy")
    admin.erase_effect("quote", **SIGNED)
    admin.erase_stream("bob", **SIGNED)
    live.execute(open_account, key="open-eve")
    with journal.open("copy", logger=json_logger(LOG)) as restored:
        restored.append("joe", 1, op_id="3")

    assert sorted(losses("name")) == [
        ("erasure", "bob"),
        ("erasure of an effect", "quote"),
        ("event", "eve"),
    ]


@pytest.mark.slow
def test_changed_repeat_is_marked_and_allowed_with_the_printed_command(live: Journal) -> None:
    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("pay"), str, idempotent="forever")]

    live.recover("wages", intents=intents, start="end")
    live.append("opened", 1, op_id="0")
    live.store.backup("copy")
    live.append_all("wages", [("1", "bob"), ("2", "cy")])
    live.recover("wages", intents=intents)
    with journal.open("copy", logger=json_logger(LOG)) as restored:
        restored.append_all("wages", [("1", "ann"), ("2", "cy")])
    assert losses("op_id", "state") == [("event", "1", "changed")]

    assert run(*CONFIRM, "--logs", LOG, "--reason", "restored").exit_code == 0
    with journal.open("copy") as restored:
        assert restored.recover("wages", intents=intents).stopped
    status = run("status", "copy")
    assert status.exit_code == 1
    (command,) = re.findall(r"`journal (store confirm-restored [^`]+)`", status.stdout)
    dry_run = shlex.split(command)
    changed, _ = run_json(*dry_run)
    assert (changed["change"], changed["op_id"], changed["data"]) == ("event", "1", "ann")
    listed = run(*dry_run).stdout
    assert f'(position {changed["position"]}): "ann"' in listed

    allow = printed_command(listed.replace("POSITION", str(changed["position"])), "store confirm-restored")
    assert run(*allow).exit_code == 0
    assert "Events that differ from the old logs: 0." in run(*dry_run).stdout
    assert run("store", "release", "copy", "--reason", "harmless").exit_code == 0
    with journal.open("copy") as restored:
        assert restored.recover("wages", intents=intents).stopped is None


@pytest.mark.slow
def test_status_says_that_a_retry_alone_does_not_pass_a_changed_event(live: Journal) -> None:
    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("pay"), str, idempotent="forever")]

    live.append("opened", 1, op_id="0")
    live.recover("wages", intents=intents, start="end")
    live.store.backup("copy")
    live.append("wages", "bob", op_id="1")
    live.recover("wages", intents=intents)
    with journal.open("copy") as restored:
        restored.append("wages", "ann", op_id="1")
        restored.admin.confirm_restored(logs=[LOG], **SIGNED)
        with restored.consumer("wages", intents=intents):
            wait_until(lambda: restored.admin.consumers()[0].reason == "changed")

    assert "Once you have allowed the change, retry" in run("status", "copy").stdout


def test_dry_run_offers_no_way_to_allow_a_changed_command(live: Journal) -> None:
    live.append("opened", 1, op_id="0")
    live.store.backup("copy")
    live.execute(pay, "bob", key="may")
    live.effect("wage", run=str)
    with journal.open("copy") as restored:
        restored.execute(pay, "ann", key="may")
        restored.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")

    listed = run(*CONFIRM, "--dry-run").stdout

    assert '"paid" (its command has changed' in listed
    assert "--through" not in listed
    assert "can't include 'command'" in run(*CONFIRM, "--ignore-changes", "command").stderr


def attempt_payout(j: Journal, error: Exception | None = None) -> None:
    def transfer() -> None:
        if error:
            raise error

    intent = journal.Intent("payout", transfer, idempotent=False, permanent=PermissionError)
    j.append("payouts", 1, op_id="1")
    j.recover("payouts", intents=lambda _: [intent], start="beginning")


def deny_payout(j: Journal, *, resend: bool = False) -> None:
    j.admin.resolve("payout", journal.NotPerformed("checked"), resend=resend, **SIGNED)


def test_replayed_resolution_needs_at_if_its_retry_has_paid(live: Journal) -> None:
    attempt_payout(live, TimeoutError())
    live.store.backup("copy")
    deny_payout(live)
    attempt_payout(live)
    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")
        # Otherwise the effect waits for its consumer, and isn't part of any group.
        j.admin.move_cursor("payouts", None, actor="ann", reason="retired", force=True)
        (effect,) = j.admin.attention()
        assert j.admin.resolve_all([effect.record.position], journal.NotPerformed("checked"), **SIGNED).changed == 0
    denial = ("--not-performed", "--reason", "checked")

    alone = run("resolve", "copy", "payout", *denial)
    together = run("resolve", "copy", "--all", "--group", effect.group, *denial)

    assert (alone.exit_code, together.exit_code) == (2, 1)
    for result in (alone, together):
        assert "SUCCEEDED" in result.stderr
        assert f"--at {effect.record.position}" in result.stderr
    assert run("resolve", "copy", "payout", *denial, "--at", effect.record.position).exit_code == 0


def test_replayed_resend_of_a_stream_leaves_out_a_logged_success(live: Journal) -> None:
    attempt_payout(live, PermissionError())
    live.store.backup("copy")
    live.admin.resend_stream("payouts", "payouts", **SIGNED)
    attempt_payout(live)

    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")
        change = j.admin.resend_stream("payouts", "payouts", **SIGNED)

    assert (change.events, change.left) == (0, 1)


@pytest.mark.slow
def test_status_says_that_a_failed_effect_has_succeeded_after_the_backup(live: Journal) -> None:
    attempt_payout(live, PermissionError())
    live.store.backup("copy")
    deny_payout(live, resend=True)
    attempt_payout(live)
    run_json(*CONFIRM, "--logs", LOG)

    assert "it succeeded later" in run("status", "copy").stdout
    run_json("resolve", "copy", "payout", "--accepted", "null", "--reason", "in the old logs")
    assert "Permanent failures" not in run("status", "copy").stdout


@pytest.mark.parametrize("command", ["resolve", "retry"])
@pytest.mark.parametrize("progress", ["queued", "half done", "done"])
@pytest.mark.slow
def test_listed_resend_of_a_permanent_failure_pays_once(live: Journal, command: str, progress: str) -> None:
    def pay() -> None:
        calls.append("pay")
        if len(calls) == 1:
            raise PermissionError("the account is closed")

    def mail() -> None:
        if progress == "half done":
            raise journal.NotPerformed("the mailer is down")

    def recover(j: Journal) -> None:
        intents = [
            journal.Intent("pay", pay, idempotent=False, permanent=PermissionError),
            journal.Intent("mail", mail, idempotent=False),
        ]
        j.recover("payouts", intents=lambda _: intents, start="beginning")

    calls: list[str] = []
    live.append("bob", 1, op_id="1")
    recover(live)
    live.store.backup("copy")
    if command == "resolve":
        live.admin.resolve("pay", journal.NotPerformed("reopened"), resend=True, **SIGNED)
    else:
        live.admin.resend_stream("payouts", "bob", **SIGNED)
    if progress != "queued":
        recover(live)

    assert run(*CONFIRM, "--logs", LOG).exit_code == 0
    status = run("status", "copy").stdout
    assert "A lost retry or resend may already have run" in status
    if progress == "queued":
        assert run("resolve", "copy", "pay", "--not-performed", "--reason", "reopened").exit_code == 0
    else:
        assert "it succeeded later" in status
        assert run("resolve", "copy", "pay", "--not-performed", "--reason", "reopened").exit_code == 2
        assert run("resolve", "copy", "pay", "--accepted", "null", "--reason", "logged").exit_code == 0
    assert run("retry", "copy", "payouts", "1", "--reason", "reopened").exit_code == 0
    assert run("store", "release", "copy", "bob", "--reason", "repeated").exit_code == 0
    with journal.open("copy", grace=0) as restored:
        recover(restored)

    assert len(calls) == 2  # The refusal and the payment.


def test_cancellation_in_an_impossible_stream_is_an_unreadable_line(live: Journal) -> None:
    live.cron("ann lee", "owed", "0 0 1 1 *", "UTC", name="wages")
    live.store.backup("copy")
    live.admin.cancel_timer("ann lee", "wages", **SIGNED)
    LOG.write_text(LOG.read_text().replace("ann lee", r"\ud800"))

    assert "cannot read line" in run(*CONFIRM, "--logs", LOG).stderr


def test_dry_run_lists_a_pause_until_it_is_repeated(live: Journal) -> None:
    admin = live.admin
    for name in ("kept", "resumed", "lost", "repeated"):
        live.recover(name, intents=lambda _: [], start="end")
    admin.pause("kept", **SIGNED)
    admin.pause("resumed", **SIGNED)
    admin.resume("resumed", **SIGNED)
    live.append("ann", 1, op_id="1")
    live.store.backup("copy")
    admin.pause("lost", **SIGNED)
    admin.pause("repeated", **SIGNED)
    with journal.open("copy", logger=json_logger(LOG)) as restored:
        restored.admin.pause("repeated", **SIGNED)

    assert losses("consumer") == [("pause", "lost")]


@pytest.mark.slow
def test_dry_run_leaves_out_repeated_requests(live: Journal) -> None:
    live.store.backup("copy")
    live.append("orders", 1, op_id="first")
    live.execute(open_account, key="open-eve")
    live.append("orders", 2, op_id="last")
    assert losses("name") == [("event", "orders"), ("event", "eve"), ("event", "orders")]

    with journal.open("copy", logger=json_logger(LOG)) as restored:
        restored.append("orders", 1, op_id="first")
        restored.execute(open_account, key="open-eve")

    assert losses("op_id") == [("event", "last")]


@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize("start", [["copy", "--logs"], ["copy"], ["--logs"], []])
@pytest.mark.usefixtures("intent")
def test_list_of_log_files_is_read(live: Journal, start: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_URL", "copy")
    monkeypatch.setenv("JOURNAL_LOG", "operator.log")
    live.close()
    with journal.open("live", logger=json_logger(Path("other.log"))) as j:
        j.effect("mail-18", run=lambda: "sent")

    run_json("store", "confirm-restored", *start, LOG, "other.log", "--reason", "disk failure")

    assert run_json("status")[0]["lost_effects"] == 2


@pytest.mark.usefixtures("intent")
def test_list_of_files_after_log_instead_of_logs_confirms_nothing() -> None:
    result = run(*CONFIRM, "--log", "first.log", LOG)

    assert (result.exit_code, "Put --logs before" in result.stderr, is_confirmed()) == (2, True, False)


@pytest.mark.slow
def test_dry_run_lists_only_the_parks_that_were_lost(live: Journal) -> None:
    live.append_all("orders", [("1", 1), ("2", 2)])

    def derive(_: object) -> list[journal.Intent]:
        raise OSError

    def park_when_stuck(position: int) -> None:
        wait_until(lambda: any(cursor.error for cursor in live.admin.status().cursors))
        live.admin.park_event("mailer", position, **SIGNED)

    with ThreadPoolExecutor() as pool, contextlib.closing(live):
        pool.submit(run_consumer, live, "mailer", intents=derive, start="beginning")
        park_when_stuck(1)
        live.store.backup("copy")
        park_when_stuck(2)
        live.admin.dismiss_event("mailer", 1, **SIGNED)

    lost = sorted(losses("consumer", "op_id"))
    assert lost == [("dismiss", "mailer", "1"), ("park", "mailer", "2")]


@pytest.mark.slow
def test_dry_run_lists_the_positions_that_the_logs_lack(live: Journal) -> None:
    live.store.backup("copy")
    for number in range(6):
        live.step(str(number), lambda: 1)
    _creation, *lines = LOG.read_text().splitlines(keepends=True)
    LOG.write_text(lines[5] + lines[1] + lines[4])

    assert losses("first", "last") == [("lines", 1, 1), ("lines", 3, 4)]
    refusal = run(*CONFIRM, "--logs", LOG)
    assert (refusal.exit_code, "--max-missing 3 " in refusal.stderr, is_confirmed()) == (2, True, False)
    assert "lack positions 3 to 4" in run(*CONFIRM, "--logs", LOG, "--max-missing", 3).stderr
    assert is_confirmed()


@pytest.mark.usefixtures("intent")
def test_confirmation_does_not_repeat_the_preparations() -> None:
    window, result = run(*CONFIRM, "--logs", LOG).output.splitlines()

    assert "looked up before it runs" in window
    assert result.startswith("the restore is confirmed. Nothing is held")


@pytest.mark.usefixtures("intent")
def test_confirmation_without_logs_needs_the_option_and_states_the_risk() -> None:
    assert "--without-logs" in run(*CONFIRM, "--dry-run").stderr
    assert (run(*CONFIRM).exit_code, is_confirmed()) == (2, False)
    assert "can happen twice" in run(*CONFIRM, "--without-logs").stderr
    assert "no logs were given" not in run(*CONFIRM, "--trust-lookups").output


@pytest.mark.slow
def test_added_file_is_not_taken_for_all_the_logs(live: Journal) -> None:
    live.store.backup("copy")
    for number in range(3):
        live.step(str(number), lambda: 1)
    *earlier, last = LOG.read_text().splitlines(keepends=True)
    LOG.write_text("".join(earlier))
    Path("last.log").write_text(last)
    run_json(*CONFIRM, "--logs", LOG)

    added = run(*CONFIRM, "--logs", "last.log")

    assert "the logs lack" not in added.output
    assert "pass all the files together" in added.stderr
    assert run(*CONFIRM, "--logs", LOG, "last.log").stderr == ""


def test_logs_that_end_before_the_backup_cause_a_warning(live: Journal, caplog: pytest.LogCaptureFixture) -> None:
    live.append_all("orders", [("1", 1), ("2", 2)])
    live.store.backup("copy")
    LOG.write_text(next(line for line in LOG.read_text().splitlines(keepends=True) if "operation_committed" in line))

    assert losses("first", "last") == [("lines", 2, 2)]
    with journal.open("copy") as j:
        j.admin.confirm_restored(logs=[LOG], max_missing=1, actor="ann", reason="restored")
    assert "old_logs_incomplete" in caplog.text


@pytest.mark.usefixtures("intent")
def test_dry_run_counts_the_holds_and_ignores_the_jump_of_an_earlier_restore() -> None:
    journal.restore("copy", "earlier")
    with journal.open("earlier", logger=json_logger(LOG)) as j:
        j.append("orders", 1, op_id="7")

    assert losses("op_id") == [("event", "7")]
    assert "these logs would hold: 1." in run(*CONFIRM, "--dry-run", "--logs", LOG).stdout


@pytest.mark.slow
def test_status_lists_the_effects_that_are_missing_since_the_restore(live: Journal) -> None:
    live.store.backup("copy")
    keys = {
        f'["charge",{order}]': live.run_effect(("charge", order), lambda: journal.current_attempt().idempotency_key)
        for order in range(12)
    }
    with journal.open("copy", grace=0) as j:
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")
        j.effect(("charge", 0), run=lambda: "again", reconcile=lambda: "found")
    del keys['["charge",0]']

    (status,) = run_json("status", "copy")
    short, full = run("status", "copy").stdout, run("status", "copy", "--full").stdout

    assert {each["key"]: each["idempotency_key"] for each in status["not_redone"]} == keys
    assert (short.count("succeeded"), "and 1 more" in short) == (10, True)
    assert all(f"{idempotency_key}  {key}" in full for key, idempotency_key in keys.items())


@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize("is_erased", [False, True])
def test_imported_time_is_not_taken_for_the_time_of_the_backup(live: Journal, is_erased: bool) -> None:
    def intents(_: object) -> list[journal.Intent]:
        return [journal.Intent("k", lambda: "sent", idempotent=3600)]

    at = datetime.now(UTC) if is_erased else datetime(2020, 1, 1, tzinfo=UTC)
    live.append("a", 1, op_id="1")
    live.store.import_events([{"stream": "b", "op_id": "1", "at": at.isoformat(), "data": 1}])
    live.store.backup("copy")
    live.recover(0, intents=intents)

    with journal.open("copy", grace=0) as j:
        if is_erased:  # The time of the import is then unknown, so the window counts as closed.
            j.admin.erase_stream("b", **SIGNED)
        j.admin.confirm_restored(logs=[LOG], actor="ann", reason="restored")
        assert bool(j.recover(0, intents=intents).stopped) == is_erased


def test_cut_last_line_causes_only_a_warning(intent: str) -> None:
    LOG.write_text(intent + intent.partition("mail-17")[0] + "mail-1")

    assert "last line of old.log is cut off" in run(*CONFIRM, "--logs", LOG).stderr
    assert is_confirmed()
    assert isinstance(call("mail-17"), journal.Uncertain)


@pytest.mark.parametrize(
    "damage, message",
    [
        (lambda line, _: gzip.compress(line)[:-9], "cannot read bad.log"),
        (lambda line, _: bytes(range(256)), "bad.log: line 2 is not UTF-8 text"),
        (lambda line, own_id: line.replace(own_id, b"0" * 32), "bad.log has no lines of journal"),
        (lambda line, _: line.partition(b"mail-17")[0] + b"mail-1\n", "line 1 of bad.log"),
        (lambda line, _: line.replace(b"key", b"other"), "line 1 of bad.log"),
        (lambda line, _: line.replace(b"position", b"other"), "line 1 of bad.log"),
    ],
    ids=["cut-gzip", "binary", "other-journal", "cut-key", "no-key", "no-position"],
)
def test_bad_file_confirms_nothing(live: Journal, intent: str, damage: Callable[..., bytes], message: str) -> None:
    Path("bad.log").write_bytes(damage(intent.encode(), live.journal_id.encode()))

    result = run(*CONFIRM, "--logs", LOG, "--logs", "bad.log")

    assert (result.exit_code, message in result.stderr, is_confirmed()) == (2, True, False)


@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize(
    "cut",
    [
        "step_recorded journal_id='{id}' position=3 key='quote' kind='durability/",
        "effect_unresolved journal_id='{id}' key='k' reason='reconcile-failed' error='Time",
        "a line of the applic",
    ],
)
def test_cut_line_that_hides_the_next_one_confirms_nothing(live: Journal, intent: str, cut: str) -> None:
    LOG.write_text(intent + cut.format(id=live.journal_id) + intent)

    assert (run(*CONFIRM, "--logs", LOG).exit_code, is_confirmed()) == (2, False)


@pytest.mark.parametrize("live", ["text"], indirect=True)
def test_line_that_is_cut_before_the_escaping_of_its_key_confirms_nothing(live: Journal) -> None:
    live.store.backup("copy")
    live.effect("mail\n17", run=lambda: "sent")
    LOG.write_text(LOG.read_text().rpartition(" key_escaping")[0] + "\n")

    assert (run(*CONFIRM, "--logs", LOG).exit_code, is_confirmed()) == (2, False)


LINE_BYTES_MAX = 16 * 2**20


@pytest.mark.slow
@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize("name", ["long.log", "long.gz"])
def test_line_of_over_16_mib_is_refused_without_being_loaded(intent: str, name: str) -> None:
    with (gzip.open if name.endswith(".gz") else open)(name, "wb") as file:
        file.write(intent.encode())
        file.write(bytes(LINE_BYTES_MAX) + b"\n")
        file.write(bytes(6 * LINE_BYTES_MAX))

    for command in [(*CONFIRM, "--logs"), (*CONFIRM, "--dry-run", "--logs"), ("audit", "logs", "copy")]:
        tracemalloc.start()
        try:
            result = run(*command, name)
            peak_bytes = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
        assert result.exit_code == 2
        assert f"line 3 of {name} is longer than 16 MiB. Shorten it" in result.stderr
        assert peak_bytes < 6 * LINE_BYTES_MAX
    assert not is_confirmed()


MILLION = 10**6
HOSTILE_TEXTS: dict[str, Callable[[], str]] = {
    "long word in logfmt": lambda: "journal_id=a " + "a" * MILLION,
    "long word in a collection": lambda: "a=[ " + "a" * MILLION + '] b={"',
    "long prefix": lambda: "a=" * MILLION + "a journal_id='",
    "many logfmt groups": lambda: "journal_id=a , " * 40_000,
    "invalid JSON": lambda: '{"' * (2 * MILLION),
    "shared message": lambda: json.dumps(
        {"msg": "a " * 50_000} | {str(number): {"journal_id": 1} for number in range(30_000)}
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize("text", HOSTILE_TEXTS)
def test_hostile_line_is_read_in_linear_time(live: Journal, intent: str, text: str) -> None:
    """With quadratic work, each of these lines takes longer than the timeout of a test."""
    LOG.write_text(f"{intent}{live.journal_id} position journal_id, {HOSTILE_TEXTS[text]()}\n")

    result = run(*CONFIRM, "--logs", LOG)

    assert (result.exit_code, "line 2 of old.log" in result.stderr, is_confirmed()) == (2, True, False)


@pytest.mark.slow
@pytest.mark.parametrize("live", ["text"], indirect=True)
@pytest.mark.parametrize("wrappers, is_read", [(10, True), (200, False)])
def test_long_line_is_read_only_within_a_bounded_number_of_wrappers(intent: str, wrappers: int, is_read: bool) -> None:
    line: dict[str, Any] = {"message": intent, "padding": " " * 100_000}
    for _ in range(wrappers):
        line = {"inner": line}
    LOG.write_text(json.dumps(line) + "\n")

    run(*CONFIRM, "--logs", LOG)

    assert is_confirmed() == is_read


def test_forged_failure_does_not_make_an_effect_run(live: Journal) -> None:
    live.store.backup("copy")
    live.effect("mail-17", run=lambda: "sent")
    forged = {"position": 3, "key": "mail-17", "attempt": 1, "reason": "not-performed", "kind": "durability/effect"}
    json_logger(LOG).warning("effect_failed", journal_id=live.journal_id, **forged)
    run_json(*CONFIRM, "--logs", LOG)

    assert isinstance(call("mail-17"), journal.Uncertain)


def test_logs_without_info_lines_confirm_nothing(intent: str) -> None:
    LOG.write_text(intent.replace("effect_intended", "effect_uncertain"))

    result = run(*CONFIRM, "--logs", LOG)

    assert (result.exit_code, "no info lines" in result.stderr, is_confirmed()) == (2, True, False)


@pytest.mark.slow
@pytest.mark.usefixtures("intent")
def test_logs_from_after_the_restore_confirm_nothing_without_the_old_ones() -> None:
    new_log = Path("new.log")
    with journal.open("copy", logger=json_logger(new_log)) as j:
        j.append("orders", "a repeated request", op_id="17")

    result = run(*CONFIRM, "--logs", new_log)

    assert (result.exit_code, "from before the restore" in result.stderr, is_confirmed()) == (2, True, False)
    run_json(*CONFIRM, "--logs", new_log, LOG)
    assert isinstance(call("mail-17"), journal.Uncertain)


@pytest.mark.usefixtures("intent")
def test_line_that_the_service_logs_during_the_confirmation_is_not_taken_for_an_old_one() -> None:
    rotated_log, new_log = Path("rotated.log"), Path("new.log")
    with journal.open("copy", logger=json_logger(rotated_log)) as j:
        j.append("orders", "a repeated request", op_id="17")

    with journal.open("copy", logger=json_logger(new_log)) as j:

        def serve_request(_file: Path, _done: int) -> None:
            j.append("orders", "a repeated request", op_id="18")

        with pytest.raises(ValueError, match="from before the restore"):
            j.admin.confirm_restored(logs=[rotated_log, new_log], on_progress=serve_request, **SIGNED)


def test_forged_line_does_not_make_an_effect_count_as_done(intent: str) -> None:
    LOG.write_text(intent.replace("effect_intended", "effect_accepted").replace("mail-17", "forged"))
    run_json(*CONFIRM, "--logs", LOG)

    assert isinstance(call("forged"), journal.Uncertain)


def test_line_quoted_in_an_id_names_no_effect(live: Journal, intent: str) -> None:
    live.append("orders", 1, op_id="\n" + intent.replace("mail-17", "forged"))
    run_json(*CONFIRM, "--logs", LOG)

    assert isinstance(call("forged"), journal.Accepted)


@pytest.mark.slow
@pytest.mark.usefixtures("intent")
def test_later_calls_add_logs_and_change_the_window() -> None:
    Path("old.gz").write_bytes(gzip.compress(LOG.read_bytes()))
    assert "looked up before it runs" in run(*CONFIRM, "--without-logs").stdout
    assert isinstance(call("a", reconcile=lambda: "found"), journal.Uncertain)

    run_json(*CONFIRM, "--trust-lookups")
    run_json(*CONFIRM, "--logs", "old.gz")
    assert isinstance(call("mail-17"), journal.Uncertain)
    assert call("b", reconcile=lambda: "found").proof == "found"

    run_json(*CONFIRM, "--look-up-for", "0")
    assert call("c", reconcile=lambda: "found").proof == "sent again"


@pytest.mark.not_on("win32", reason="needs /dev/fd")
def test_logs_from_a_pipe_are_applied(intent: str) -> None:
    reader, writer = os.pipe()
    os.write(writer, intent.encode())
    os.close(writer)

    with os.fdopen(reader):
        run_json(*CONFIRM, "--logs", f"/dev/fd/{reader}")

    assert isinstance(call("mail-17"), journal.Uncertain)


@pytest.mark.slow
@pytest.mark.not_on("win32", reason="needs a named pipe")
@pytest.mark.parametrize("live", ["text"], indirect=True)
def test_killed_confirmation_confirms_nothing_and_can_be_repeated(intent: str) -> None:
    os.mkfifo("pipe")
    command = [sys.executable, "-m", "journal", *CONFIRM, "--logs", "pipe"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process, Path("pipe").open("w") as pipe:
        pipe.writelines([intent] * 3_000)
        pipe.flush()
        process.kill()
        process.wait()
    assert not is_confirmed()

    run_json(*CONFIRM, "--logs", LOG)

    assert is_confirmed()
    assert isinstance(call("mail-17"), journal.Uncertain)


@pytest.mark.slow
@pytest.mark.parametrize("live", ["json"], indirect=True)
@pytest.mark.parametrize("options", [[], ["--dry-run"]], ids=["confirm", "dry-run"])
def test_memory_does_not_grow_with_the_logs(intent: str, options: list[str]) -> None:
    def peak_bytes(count: int) -> int:
        fields = json.loads(intent)
        del fields["effect_digest"]
        lines = (fields | {"key": f"{count}-{number:0400}", "position": number} for number in range(count))
        LOG.write_text("\n".join(map(json.dumps, lines)))
        tracemalloc.start()
        try:
            assert run(*CONFIRM, "--logs", LOG, *options).exit_code == 0
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert 1.5 * peak_bytes(600) > peak_bytes(2_400)


@pytest.mark.slow
@pytest.mark.postgres
@pytest.mark.usefixtures("intent")
@pytest.mark.parametrize("live", ["text"], indirect=True)
def test_logs_are_listed_and_applied_on_postgres(live: Journal, postgres_url: str) -> None:
    live.append("orders", 1, op_id="7")
    journal.restore("copy", postgres_url)
    command = ("store", "confirm-restored", postgres_url, "--logs", LOG)

    lost, _ = run_json(*command, "--dry-run")
    run_json(*command, "--reason", "disk failure")

    assert (lost["lost"], lost["op_id"]) == ("event", "7")
    with journal.open(postgres_url, create=True, grace=0) as j:
        assert isinstance(j.effect("mail-17", run=lambda: "sent again"), journal.Uncertain)


@pytest.mark.parametrize("name", ["positions", "position=9 journal_id=1 effect_intended"])
def test_location_in_the_line_of_a_creation_is_not_taken_for_a_record(tmp_path: Path, name: str) -> None:
    log = tmp_path / "service.log"
    logger = logging.Logger("service", logging.INFO)  # noqa: LOG001 - no other test may share it
    with contextlib.closing(logging.FileHandler(log)) as handler:
        logger.addHandler(handler)
        with journal.open(tmp_path / name, create=True, logger=logger) as j:
            j.store.backup(tmp_path / "copy")
            j.effect("mail-17", run=lambda: "sent")

    assert run("audit", "logs", tmp_path / name, log).exit_code == 0
    with journal.open(tmp_path / "copy") as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
        assert j.admin.status().lost_effects == 1
