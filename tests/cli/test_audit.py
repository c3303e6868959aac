"""`journal audit`."""

from __future__ import annotations

import gzip
import json
import logging
import os
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
import structlog

import journal
from journal import EffectUnresolvedError, NotPerformed
from journal._ops.audit.log_reader import EVENTS
from tests.support.cli import LogFile, audit_findings, fill, json_logger, log_line, not_found, run, run_json
from tests.support.operators import BY


def standard_logger(path: Path) -> Any:
    handler = logging.StreamHandler(LogFile(path))
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            processors=[
                structlog.stdlib.ExtraAdder(),
                structlog.stdlib.ProcessorFormatter.remove_processors_meta,
                structlog.processors.JSONRenderer(),
            ]
        )
    )
    logger = logging.Logger("journal-under-audit", logging.INFO)  # noqa: LOG001 - not shared with other tests
    logger.addHandler(handler)
    return logger


@pytest.fixture(params=[json_logger, standard_logger])
def logged(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Path, Path]:
    log = tmp_path / "log.jsonl"
    make: Callable[[Path], Any] = request.param
    with journal.open(tmp_path / "journal", create=True, logger=make(log)) as j:
        fill(j)
    return tmp_path / "journal", log


@pytest.mark.slow
def test_log_of_pruned_effects_matches_and_the_journal_exports(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        j.append("orders", 1, op_id="1")
        j.step("quote", lambda: 1)
        j.effect("mail", run=lambda: "sent", request="bob")
        j.store.compact("orders", 1)
        assert j.store.prune_effects(older_than=timedelta(0))

    assert run("audit", "logs", path, log).exit_code == 0
    assert "pruned" in {line.get("kind") for line in run_json("log", path)}
    for command in (["log"], ["status"], ["store", "verify"]):
        assert run(*command, path).exit_code == 0


@pytest.mark.slow
def test_log_of_erased_events_and_effects_matches(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        j.append("a", 1, op_id="1")
        j.effect(("mail", "bob"), run=lambda: "sent", request="bob")
        j.admin.erase_effect(("mail", "bob"), **BY)
        j.admin.erase_stream("a", **BY)

    assert audit_findings(path, log) == []


def order_twice(tx: journal.Transaction) -> None:
    tx.append("orders", 1)
    tx.append("orders", 2)


def test_command_is_logged_audited_and_shown(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        j.execute(order_twice, key="r1")

    line = json.loads(log.read_text().splitlines()[-1])
    assert (line["event"], line["key"]) == ("step_recorded", '["journal.command","r1"]')
    assert audit_findings(path, log) == []
    assert "journal.command" in run("log", path).output
    assert "order_twice" in run("show", path, "r1").output
    assert [entry["position"] for entry in run_json("show", path, "r1")[0]["timeline"]] == [1, 2, 3]


@pytest.mark.parametrize("later_events", [0, 1])
def test_line_of_a_record_that_a_restore_has_lost_is_reported(tmp_path: Path, later_events: int) -> None:
    backup, log = tmp_path / "backup", tmp_path / "log.jsonl"
    with journal.open(tmp_path / "journal", create=True, logger=json_logger(log)) as j:
        j.append("s", 1, op_id="kept")
        j.store.backup(backup)
        j.append("s", 1, op_id="lost")
    with journal.open(backup, logger=json_logger(log)) as j:
        j.append_all("s", [("new", 1)] * later_events)

    (found,) = audit_findings(backup, log)

    assert found["position"] == 2
    assert found["problem"].endswith("stream='s', sequence=2, op_id='lost'); it was lost in a restore")


def test_warning_about_an_old_event_does_not_require_the_old_lines(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True) as j:
        j.append_all("s", [("first", 1), ("second", 2)])
    with journal.open(path, logger=json_logger(log)) as j:
        assert j.recover(0, intents=lambda event: [journal.Intent(event.op_id, run=lambda: 1 / 0)]).stopped

    assert run("audit", "logs", path, log).exit_code == 0


def test_rotated_and_mixed_logs_match(logged: tuple[Path, Path]) -> None:
    path, log = logged
    creation, *lines = log.read_text().splitlines(keepends=True)
    log.write_text("".join([creation, "no json\n", '["another\'s"]\n', *lines[4:]]))
    with gzip.open(f"{log}.1.gz", "wt") as rotated:
        rotated.writelines(lines[:4])

    result = run("audit", "logs", path, log, f"{log}.1.gz")

    assert (result.exit_code, result.stdout) == (
        0,
        f"the logs cover 10 of 10 records\nno differences found (lines checked: {len(lines)})\n",
    )


def test_overtaken_effect_matches_its_intent(tmp_path: Path) -> None:

    def send() -> str:
        record = j.get_effect("mail-7")
        assert record is not None
        j.admin.resolve("mail-7", journal.Uncertain(), expected_position=record.position, actor="ann", reason="by hand")
        return "msg-1"

    log = tmp_path / "log.jsonl"
    with journal.open(tmp_path / "journal", create=True, logger=json_logger(log)) as j:
        j.effect("mail-7", run=send, reconcile=lambda: None)

    assert "effect_overtaken" in log.read_text()
    assert run("audit", "logs", tmp_path / "journal", log).exit_code == 0


def test_missing_wrong_and_extra_lines_are_reported(logged: tuple[Path, Path]) -> None:
    path, log = logged
    lines = log.read_text().splitlines(keepends=True)
    lost = next(index for index, line in enumerate(lines) if '"position": 3' in line)
    wrong = next(index for index, line in enumerate(lines) if '"position": 6' in line)
    lines[wrong] = lines[wrong].replace("charge", "refund")
    lines.append(lines[-1].replace('"position": 10', '"position": 99').replace("position=10", "position=99"))
    log.write_text("".join(lines[:lost] + lines[lost + 1 :]))

    found = audit_findings(path, log)

    assert [(discrepancy["position"], discrepancy["line"]) for discrepancy in found] == [
        (3, None),
        (6, wrong),
        (99, len(lines) - 1),
    ]
    assert "effect_intended" in found[0]["problem"]
    assert "'refund'" in found[1]["problem"]


@pytest.mark.parametrize("outcome", [["--accepted", "7"], ["--uncertain"], ["--not-performed", "declined"]])
def test_resolve_appends_a_line_that_audit_accepts(logged: tuple[Path, Path], outcome: list[str]) -> None:
    path, log = logged
    decisions = log.with_name("decisions.jsonl")
    decisions.write_text("another's\n")
    resolved = run("resolve", path, "charge", "--at", 6, "--reason", "r", *outcome, "--log", decisions)
    with journal.open(path, logger=json_logger(log)) as j:
        j.run_effect("mail-8", lambda: "message-8")

    alone, both = run("audit", "logs", path, log), run("audit", "logs", path, log, decisions)

    assert resolved.exit_code == 0
    assert (alone.exit_code, both.exit_code) == (1, 0), both.output
    assert decisions.read_text().startswith("another's\n{")


@pytest.mark.not_on("darwin", "win32", reason="no /dev/full")
def test_resolve_reports_a_log_write_failure(path: Path) -> None:
    result = run("resolve", path, "charge", "--at", 6, "--reason", "r", "--uncertain", "--log", "/dev/full")

    assert (result.exit_code, result.stdout) == (2, "charge was recorded as uncertain at position 11\n")
    assert "No space left" in result.stderr


@pytest.mark.parametrize(
    "form, message",
    [
        ("%(asctime)s %(message)s", ""),
        ('{"message": "%(message)s"}', ""),
        ('{"event": "%(message)s"}', ""),
        ("pid=%(process)d:%(message)s", ""),
        ("%(name)s", "at level info"),
    ],
)
def test_log_format_is_read_or_explained(tmp_path: Path, form: str, message: str) -> None:
    handler = logging.StreamHandler(LogFile(tmp_path / "log"))
    handler.setFormatter(logging.Formatter(form))
    logger = logging.Logger("journal-in-text")  # noqa: LOG001 - not shared with other tests
    logger.addHandler(handler)
    with journal.open(tmp_path / "journal", create=True, logger=logger) as j:
        j.append("orders", 1, op_id="1")

    result = run("audit", "logs", tmp_path / "journal", tmp_path / "log")

    assert (result.exit_code, result.stdout) == (
        (2, "") if message else (0, "the logs cover 1 of 1 record\nno differences found (lines checked: 1)\n")
    )
    assert message in result.stderr


def decline() -> None:
    raise NotPerformed("declined")


def write_every_record_kind(j: journal.Journal) -> None:
    j.append("orders", 1, op_id="1", actor="shop", replica="till-1")
    for _ in range(2):  # The second call fails in reconcile.
        with pytest.raises(EffectUnresolvedError):
            j.effect("charge", run=lambda: 1 / 0, reconcile=lambda: 1 / 0)
    j.admin.resolve("charge", journal.Uncertain(), expected_position=j.head(), actor="ann", reason="by telephone")
    j.recover(0, intents=lambda _committed: [journal.Intent(("mail", 1), run=decline, reconcile=not_found)])
    j.effect(("mail", 1), run=lambda: "message-1", reconcile=not_found)
    j.clear_effect(("mail", 1), reason="it came back")
    j.step("quote", lambda: 1)
    j.store.compact("orders", 2)
    j.store.reset("orders")
    j.append("letters", 1, op_id="1")
    letter = journal.Intent("letter", run=lambda: 1 / 0, request="bob", idempotent=False)
    for _ in range(2):  # The second call makes the effect uncertain.
        j.recover("letters", intents=lambda _: [letter], stream="letters", start="beginning")


@pytest.mark.slow
def test_changing_any_logged_field_is_detected(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        write_every_record_kind(j)
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    failed_reconcile = {"event": "effect_unresolved", "reason": "reconcile-failed"}
    record_lines = {
        index: line
        for index, line in enumerate(lines)
        if line["event"] in EVENTS.values() and not failed_reconcile.items() <= line.items()
    }
    not_written = {"effect_reported_late", "tags_changed"}
    assert {line["event"] for line in record_lines.values()} == set(EVENTS.values()) - not_written
    assert run("audit", "logs", path, log).exit_code == 0

    undetected = []
    for index, line in record_lines.items():
        not_recorded = {"event", "level", "journal_id", "elapsed_ms", "content_digest"}
        for name in line.keys() - not_recorded:
            changed = line | {name: line[name] + (1 if isinstance(line[name], int) else "?")}
            log.write_text(
                "".join(json.dumps(changed if at == index else line) + "\n" for at, line in enumerate(lines))
            )
            if run("audit", "logs", path, log).exit_code == 0:
                undetected.append((line["event"], name))

    assert undetected == []


@pytest.mark.slow
def test_removing_any_inner_line_is_detected(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=json_logger(log)) as j:
        write_every_record_kind(j)
    lines = [line for line in log.read_text().splitlines(keepends=True) if '"kind"' in line]

    for removed in lines[1:-1]:
        log.write_text("".join(line for line in lines if line != removed))
        assert [found["position"] for found in audit_findings(path, log)] == [json.loads(removed)["position"]]


@pytest.fixture
def orders(tmp_path: Path) -> tuple[Path, Path]:
    log = tmp_path / "log.jsonl"
    journal.open(tmp_path / "journal", create=True).close()  # The log then has only one line for each event.
    with journal.open(tmp_path / "journal", logger=json_logger(log)) as j:
        for op_id in "abc":
            j.append("orders", 1, op_id=op_id, actor="ann")
    return tmp_path / "journal", log


@pytest.mark.parametrize(
    "edit, problem",
    [
        (lambda line: "", "missing log line operation_committed for b"),
        (lambda line: line + line.replace('"b"', '"x"'), "the log has op_id 'x', but the journal has 'b'"),
        (lambda line: line.replace('"ann"', '"bob"'), "the log has actor 'bob', but the journal has 'ann'"),
        (lambda line: line.replace('"actor"', '"other"'), "the log has actor None, but the journal has 'ann'"),
    ],
    ids=["removed", "added", "changed", "field removed"],
)
def test_edited_line_of_an_operation_is_reported(orders: tuple[Path, Path], edit: Any, problem: str) -> None:
    path, log = orders
    first, second, third = log.read_text().splitlines(keepends=True)
    log.write_text(first + edit(second) + third)

    assert [(found["position"], found["problem"]) for found in audit_findings(path, log)] == [(2, problem)]


@pytest.mark.parametrize("kept", [0, 2])
def test_partial_log_reports_its_coverage_and_is_not_complete(orders: tuple[Path, Path], kept: int) -> None:
    path, log = orders
    assert run("audit", "logs", path, log, "--complete").exit_code == 0
    log.write_text(log.read_text().splitlines(keepends=True)[kept] * 3)

    assert run_json("audit", "logs", path, log) == [{"records": 3, "covered": 1, "lines": 3, "findings": 0}]
    assert run("audit", "logs", path, log).exit_code == 0
    assert run("audit", "logs", path, log, "--complete").exit_code == 1


@pytest.mark.parametrize("new", ['"position', '"other": 3', '"position": []', f'"position": {2**63}'])
def test_unreadable_line_is_reported(orders: tuple[Path, Path], new: str) -> None:
    path, log = orders
    log.write_text(log.read_text().replace('"position": 3', new))

    assert [(found["position"], found["line"]) for found in audit_findings(path, log)] == [(None, 3)]


@pytest.mark.parametrize("depth", [500, 990, 3_000])
def test_deeply_nested_line_is_ignored(path: Path, tmp_path: Path, depth: int) -> None:
    (tmp_path / "log").write_text('{"a":' + "[" * depth + "]" * depth + "}\n" + log_line(path, 3))

    assert run("audit", "logs", path, tmp_path / "log").stdout == "the logs cover 0 of 10 records\n"


@pytest.mark.parametrize("fault", ["truncated", "corrupt", "header only"])
def test_unreadable_log_is_an_error(path: Path, tmp_path: Path, fault: str) -> None:
    whole = gzip.compress(b"".join(os.urandom(40).hex().encode() + b"\n" for _ in range(1_000)))
    half = len(whole) // 2
    contents = {
        "truncated": whole[:half],
        "corrupt": whole[:half] + b"\xff" * 99 + whole[half:],
        "header only": whole[:2],
    }
    (tmp_path / "log.1.gz").write_bytes(contents[fault])
    (tmp_path / "log").write_text(log_line(path, 99))

    result = run("audit", "logs", path, tmp_path / "log", tmp_path / "log.1.gz")

    assert (result.exit_code, result.stdout) == (2, "")
    assert f"cannot read {tmp_path / 'log.1.gz'}" in result.stderr
    assert "Pass an intact copy" in result.stderr


def test_position_outside_the_journal_is_reported(path: Path, tmp_path: Path) -> None:
    (tmp_path / "log").write_text("".join(log_line(path, position) for position in (-7, 0, 3, 99)))

    found = audit_findings(path, tmp_path / "log")

    assert [discrepancy["position"] for discrepancy in found if discrepancy["line"]] == [-7, 0, 99]


def test_warning_level_log_needs_no_info_events(path: Path, tmp_path: Path) -> None:
    (head,) = run_json("store", "stats", path)[:1]
    line = {"event": "effect_unresolved", "journal_id": head["journal_id"], "position": 6, "attempt": 1}
    uncertain = {"event": "effect_uncertain", "journal_id": head["journal_id"], "position": 9, "attempt": 1}
    line["key"], uncertain["key"] = "charge", '["mail",1]'
    (tmp_path / "log").write_text(f"{json.dumps(line)}\n{json.dumps(uncertain)}\n")

    found = audit_findings(path, tmp_path / "log")

    assert [(discrepancy["position"], discrepancy["line"]) for discrepancy in found] == [(8, None)]


def test_quoted_message_passes_unless_it_is_cut_or_covers_nothing(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log"
    handler = logging.StreamHandler(LogFile(log))
    handler.setFormatter(logging.Formatter('level=%(levelname)s msg="%(message)s"'))
    logger = logging.Logger("journal-in-quotes")  # noqa: LOG001 - not shared with other tests
    logger.addHandler(handler)
    with journal.open(path, create=True, logger=logger) as j:
        logger.info("started journal_id=%s", j.journal_id)
        j.effect(j.append("orders", 1, op_id="1").effect_key("mail"), run=lambda: "sent")
    assert run("audit", "logs", path, log, "--complete").exit_code == 0

    log.write_text("\n".join(line.partition(" key=")[0] for line in log.read_text().splitlines()))
    assert [found["position"] for found in audit_findings(path, log)] == [2, 3]

    log.write_text(f"effect_reused journal_id={j.journal_id!r} position=1")
    assert run("audit", "logs", path, log).exit_code == 1


def test_log_with_ids_from_metadata_matches(tmp_path: Path) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, logger=standard_logger(log)) as j:
        j.append("orders", 1, op_id="1", metadata={"correlation_id": "x' position=9\njournal_id='y"})
        j.recover(0, intents=lambda event: [journal.Intent("mail", run=lambda: None)])

    assert run("audit", "logs", path, log, "--complete").exit_code == 0
