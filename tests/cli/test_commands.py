"""Output, errors and exit status of the inspection and maintenance commands."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import lmdb
import pytest

import journal
from journal import Key
from journal._base.codec.text import format_key
from journal._base.format.tables import CURSORS, EPOCHS
from journal.cli.arguments import parse_key
from tests.support.cli import TUPLE_LIKE_KEY, log_line, not_found, run, run_json
from tests.support.lmdb_files import flip, read_rows


def test_log_prints_one_line_per_record(path: Path) -> None:
    lines = run("log", path).stdout.splitlines()

    assert [line.split()[0] for line in lines] == [str(position) for position in range(1, len(lines) + 1)]
    assert "op_id=order-1" in lines[0]
    assert 'durability/effect  accepted  ["mail",1]  attempt=1  via=run' in lines[3]
    assert [entry["position"] for entry in run_json("log", path, "--after", 3, "--limit", 2)] == [4, 5]


def test_log_prints_operations_as_json(tmp_path: Path) -> None:
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("orders", {"note": "\x1b[2Jhi", "paid": True}, op_id="order-1")

    line = run("log", tmp_path / "journal").stdout

    assert r'data={"note":"\u001b[2Jhi","paid":true}' in line
    assert "op_id=order-1" in line


def test_effects_reports_corruption(path: Path) -> None:
    data = (path / "data.mdb").read_bytes()
    (path / "data.mdb").write_bytes(data.replace(b"ZeroDivisionError", b"?" * 17))

    for options in ((), ("--json",), ("--unfinished",)):
        found = run("effects", path, *options)
        assert found.exit_code == 2
        assert re.search("of effect .* is corrupt", found.stderr)
    assert [entry["position"] for entry in run_json("log", path) if entry["kind"] == "corrupt"] == [6, 8]


def test_streams_reports_corruption(path: Path) -> None:
    with journal.open(path) as j:
        j.append("payments", 1, op_id="1")
        j.store.reset("payments")  # Creates its row. A missing row next to a corrupt one would be reported too.
    with lmdb.open(str(path), lib_version=0) as environment, environment.begin(write=True) as txn:
        txn.put(EPOCHS + b"orders", b"corrupt")

    found = run("store", "stats", path, "--streams")

    assert found.exit_code == 2
    assert found.stderr.startswith("journal: ")


def test_effects_filters_by_phase_and_key(path: Path) -> None:
    assert [record["key"] for record in run_json("effects", path)] == [TUPLE_LIKE_KEY, "charge", ["mail", 1]]
    assert [record["key"] for record in run_json("effects", path, "--uncertain")] == [TUPLE_LIKE_KEY]
    assert [record["key"] for record in run_json("effects", path, "--prefix", '["mail"]')] == [["mail", 1]]
    assert [record["key"] for record in run_json("effects", path, "--after", "charge")] == [["mail", 1]]
    assert run("effects", path).exit_code == run("effects", path, "--uncertain").exit_code == 0

    found = run("effects", path, "--unfinished")

    assert found.exit_code == 1
    assert "charge" in found.stdout


def test_long_key_stays_whole_and_does_not_widen_other_rows(tmp_path: Path) -> None:
    ordinary = ("orders", 123_456, "0b8f1c52-3f0e-4f0e-9a53-0d6f3a1c7e11", "charge")
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append("s" * 200, 1, op_id="1")
        j.run_effect("k" * 1_000, lambda: 1)
        j.run_effect(ordinary, lambda: 1)

    lines = [
        line
        for command in ("effects", "store stats --streams")
        for line in run(*command.split(), tmp_path / "journal").stdout.splitlines()
    ]

    assert max(map(len, lines[2:])) < 256
    assert "k" * 1_000 in lines[1]
    assert format_key(ordinary) in lines[2]
    assert [record["key"] for record in run_json("effects", tmp_path / "journal")] == ["k" * 1_000, list(ordinary)]


def test_show_prints_one_line_per_event(path: Path) -> None:
    result = run("show", path, "charge")

    assert result.exit_code == 0
    assert all(
        word in line
        for word, line in zip(
            [
                "at most once",
                "started",
                "interrupted",
                'key "charge"',
                "idempotency_key",
                "",
                "The next call with this key looks it up",
            ],
            result.stdout.splitlines(),
            strict=True,
        )
    )
    assert "ZeroDivisionError" in result.stdout


def test_show_does_not_wrap_long_keys(tmp_path: Path) -> None:
    key = "mail-" + "7" * 200
    with journal.open(tmp_path / "journal", create=True) as j:
        j.run_effect(key, lambda: None)

    assert key in run("show", tmp_path / "journal", key).stdout


def test_show_exits_with_1_for_an_unknown_key(path: Path) -> None:
    result = run("show", path, "mail")

    assert result.exit_code == 1
    assert "no effect has the key mail" in result.stderr


def test_show_exits_with_1_for_a_pruned_key(path: Path) -> None:
    with journal.open(path) as j:
        j.store.prune_effects(older_than=timedelta(0))

    result = run("show", path, '["mail",1]', "--json")

    assert (result.exit_code, json.loads(result.stdout)) == (1, {"record": None, "history": []})
    assert "its history has been pruned" in result.stderr


@pytest.mark.parametrize(
    "key, text",
    [
        ("charge", "charge"),
        (("mail", 1), '["mail",1]'),
        (TUPLE_LIKE_KEY, r'"[\"mail\",1]"'),
        ('"quoted"', r'"\"quoted\""'),
        ("7", "7"),
        ("[", '"["'),
        ("-x", '"-x"'),
        (" [1]", " [1]"),
        (("ü",), '["ü"]'),
        ("ü\x1b[2J\n", r'"ü\u001b[2J\n"'),
        (("\x9b2J\u202e", 1), r'["\u009b2J\u202e",1]'),
        pytest.param("[" * 3_000, f'"{"[" * 3_000}"', id="brackets"),
    ],
)
def test_formatted_key_parses_to_the_same_key(key: Key, text: str) -> None:
    assert format_key(key) == text
    assert parse_key(text) == key
    assert parse_key(json.dumps(key)) == key


@pytest.mark.parametrize("key", ["refund-7", "-x", "[draft] 7", '"', ("mail", -1), "ü\x1b"])
def test_key_from_json_output_is_a_valid_argument(tmp_path: Path, key: Key) -> None:
    with journal.open(tmp_path / "journal", create=True) as j, pytest.raises(journal.EffectUnresolvedError):
        j.effect(key, run=lambda: 1 / 0, reconcile=not_found)
    path = tmp_path / "journal"
    (record,) = run_json("effects", path)
    text = json.dumps(record["key"])

    (shown,) = run_json("show", path, text)
    assert shown["record"] == record
    assert run_json("effects", path, "--prefix", text) == [record]
    assert run_json("effects", path, "--after", text) == []
    assert run("resolve", path, text, "--at", record["position"], "--uncertain", "--reason", "r").exit_code == 0


@pytest.mark.parametrize("text", ['["orders",1', '"refund', "[" * 3_000, '"\\ud800"'])
@pytest.mark.parametrize("command", ["show", "effects --prefix", "effects --unfinished --prefix"])
def test_malformed_json_key_is_a_usage_error(path: Path, command: str, text: str) -> None:
    name, *options = command.split()

    result = run(name, path, *options, text)

    assert (result.exit_code, result.stdout) == (2, "")


def test_malformed_key_error_suggests_valid_quoting(path: Path) -> None:
    rejected = run("show", path, "[Ann's] 7").stderr

    (advised,) = shlex.split(rejected.partition("quote a string key as ")[2])
    assert parse_key(advised) == "[Ann's] 7"


@pytest.mark.parametrize("name", ["web\x1b[5m", '"', "-x", "[1]"])
def test_printed_stream_name_is_a_valid_argument(tmp_path: Path, name: str) -> None:
    with journal.open(tmp_path / "journal", create=True) as j:
        j.append(name, 1, op_id="1")
        j.save_cursor(name, 0)
    printed = run("store", "stats", tmp_path / "journal", "--streams").stdout.splitlines()[1].split()[0]

    rejected = run("store", "compact", tmp_path / "journal", printed, "--through", 1).stderr
    option = shlex.split(f"--past-{rejected.partition('--past-')[2]}")
    result = run_json("store", "compact", tmp_path / "journal", json.dumps(name), "--through", 1, *option)

    assert result == [{"stream": name, "floor": 1}]


def test_control_characters_in_records_are_escaped(tmp_path: Path) -> None:
    hostile = "\x1b[2J\n\x9b1A\x7f\u202e"

    def answer() -> None:
        raise TimeoutError(hostile)

    with journal.open(tmp_path / "journal", create=True) as j:
        j.append(hostile, hostile, op_id=hostile, actor=hostile)
        with pytest.raises(journal.EffectUnresolvedError):
            j.effect(hostile, run=answer, reconcile=not_found)
        j.effect(("proof", hostile), run=lambda: hostile, reconcile=not_found)
    key = format_key(hostile)

    commands = (
        ["log"],
        ["effects"],
        ["store", "stats", "--streams"],
        ["log", "--json"],
    )
    printed = [run(*command, tmp_path / "journal").output for command in commands]
    printed += [run("show", tmp_path / "journal", name).output for name in (key, f"{hostile}?")]

    assert [line for text in printed for line in text.split("\n") if not line.isprintable()] == []
    assert len(printed[0].splitlines()) == 5
    assert run_json("log", tmp_path / "journal")[0]["op_id"] == hostile


@pytest.mark.slow
@pytest.mark.not_on("win32", reason="file names cannot contain control characters")
def test_control_characters_in_arguments_are_escaped(tmp_path: Path) -> None:
    hostile = "\x1b[5m\n\x9b1A"
    path, copy, log = (tmp_path / f"{name}{hostile}" for name in ("journal", "copy", "log"))
    with journal.open(path, create=True) as j:
        j.append(hostile, 1, op_id="1")
        j.run_effect(hostile, lambda: 1)
    log.write_text(log_line(path, 9))
    commands: list[list[object]] = [
        ["store", "backup", path, copy],
        ["store", "restore", copy, tmp_path / f"restored{hostile}"],
        ["store", "backup", path, path / "copy"],
        ["audit", "logs", path, log],
        ["store", "compact", path, hostile, "--through", 1],
        ["store", "compact", path, f"another{hostile}", "--through", 1],
        ["store", "stats", log],
        ["store", "verify", f"{path}?"],
        ["demo", "--input", log],
        ["log", path, "--after", hostile],
        [hostile],
    ]

    result = [run(*command) for command in commands]

    assert [result.exit_code for result in result] == [0, 0, 2, 1, 0, 2, 2, 2, 2, 2, 2]
    assert [line for result in result for line in result.output.split("\n") if not line.isprintable()] == []


@pytest.mark.not_on("darwin", "win32", reason="file names must be Unicode")
def test_file_names_need_not_be_utf8(path: Path, tmp_path: Path) -> None:
    log = tmp_path / os.fsdecode(b"log\xff")
    log.write_text(log_line(path, 99))

    assert run_json("audit", "logs", path, log)[0]["path"] == str(log)


def test_resolve_requires_the_current_position(path: Path) -> None:
    stale = run("resolve", path, "charge", "--accepted", '"m-7"', "--at", 5, "--reason", "their list", "--actor", "ann")
    settled = run_json(
        "resolve", path, "charge", "--accepted", '{"id": 7}', "--at", 6, "--reason", "their list", "--actor", "ann"
    )

    assert stale.exit_code == 2
    assert "position 6, expected 5" in stale.stderr
    assert [(record["phase"], record["proof"], record["reason"]) for record in settled] == [
        ("accepted", {"id": 7}, "their list (by ann)")
    ]


@pytest.mark.parametrize(
    "arguments, message",
    [
        (["effects", "PATH", "--unfinished", "--uncertain"], "one of --unfinished, --uncertain"),
        (["effects", "PATH", "--limit", "0"], "--limit"),
        (["log", "PATH", "--after", "99"], "99"),
        (["show", "PATH", "[true]"], "bool"),
        (["show", "PATH", ""], "key"),
        (["resolve", "PATH", "charge", "--at", "6", "--reason", "r"], "--accepted, --uncertain and --not-performed"),
        (["resolve", "PATH", "charge", "--at", "6", "--reason", "r", "--accepted", "m-7"], "not valid JSON"),
        (["resolve", "PATH", "charge", "--at", "6", "--reason", "r", "--accepted", "1234e5"], """as in '"1234e5"'"""),
        (["resolve", "PATH", "charge", "--at", "6", "--reason", "r", "--accepted", "[" * 3_000], "not valid JSON"),
        (
            ["resolve", "PATH", "charge", "--at", "6", "--reason", "r", "--accepted", "NaN"],
            "cannot store the --accepted value",
        ),
        (["resolve", "PATH", "unknown", "--at", "6", "--reason", "r", "--uncertain"], "no effect matches"),
        (
            ["resolve", "PATH", "charge", "--at", "6", "--reason", "r", "--uncertain", "--log", "PATH"],
            "Permission denied" if os.name == "nt" else "Is a directory",
        ),
        (["store", "compact", "PATH", "unknown", "--through", "1"], "no such stream"),
        (["store", "compact", "PATH", "orders", "--through", "99"], "between 1 and 10, not 99"),
        (["store", "backup", "PATH", "PATH"], "journal"),
        (["audit", "logs", "PATH", os.devnull], "no events for journal"),
    ],
    ids=lambda value: " ".join(value)[:80] if isinstance(value, list) else "",
)
def test_usage_error_exits_with_2_and_writes_nothing(path: Path, arguments: list[str], message: str) -> None:
    head = run_json("store", "stats", path)[0]["head"]

    result = run(*(str(path) if argument == "PATH" else argument for argument in arguments))

    assert result.exit_code == 2, result.output
    assert message in result.stderr
    assert run_json("store", "stats", path)[0]["head"] == head


def open_with_reducer(path: Path) -> journal.Journal:
    return journal.open(path, state=journal.Reducer(lambda: 0, lambda state, _: state + 1, int))


@dataclass
class Booked:
    seat: str


def save_cursor(path: Path) -> None:
    with journal.open(path) as j:
        j.save_cursor("the reader's", 0)


def leave_unfinished_effect(path: Path) -> None:
    with journal.open(path) as j, pytest.raises(journal.EffectUnresolvedError):
        j.effect(next(iter(j.read())).effect_key("charge", "Ann's"), run=lambda: 1 / 0, reconcile=not_found)


def append_with_reducer(path: Path) -> None:
    with open_with_reducer(path) as j:
        j.append("orders", 3, op_id="order-3")


def open_with_tag(path: Path) -> None:
    journal.open(path, events=Booked, tags=[journal.Tag("Ann's seat", Booked, lambda event: event.seat)]).close()


@pytest.mark.parametrize("prepare", [save_cursor, leave_unfinished_effect, append_with_reducer, open_with_tag])
def test_rejected_compaction_suggests_a_working_option(path: Path, prepare: Callable[[Path], None]) -> None:
    prepare(path)
    command = ["store", "compact", path, "orders", "--through", 2]

    rejected = run(*command)
    option = rejected.stderr.partition("--past-")[2]

    assert rejected.exit_code == 2
    assert "=" not in rejected.stderr
    assert run(*command, *shlex.split(f"--past-{option}")).exit_code == 0


def test_stream_with_a_full_snapshot_is_left_to_the_service_that_has_its_reducer(tmp_path: Path) -> None:
    """The reducer may have been edited since, and the snapshot would then keep the old result for good."""
    count = journal.Reducer(int, lambda total, _: total + 1, int, snapshot_every=1)
    with journal.open(tmp_path / "shop", create=True, state=count) as j:
        j.append("orders", "placed", op_id="1")

    result = run("store", "compact", tmp_path / "shop", "orders", "--through", 1)

    assert result.exit_code == 2
    assert "Call j.store.compact() in the service" in result.stderr


def test_compact_warns_about_an_invalidated_cursor(path: Path) -> None:
    save_cursor(path)

    result = run("store", "compact", path, "orders", "--through", 1, "--past-cursor", "the reader's")

    assert result.exit_code == 0
    assert "saved cursor the reader's is no longer usable. Move it to 1 or later" in result.stderr


def test_new_volume_is_reported_as_having_no_journal(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()

    result = run("store", "stats", tmp_path)

    assert result.stderr == f"journal: no journal found at {tmp_path}. Pass the directory that your service opens.\n"


@pytest.mark.parametrize("command", ["stats", "verify"])
@pytest.mark.parametrize("exists", [False, True])
def test_missing_journal_is_reported_and_not_created(tmp_path: Path, command: str, exists: bool) -> None:
    directory = tmp_path / "place"
    if exists:
        directory.mkdir()

    result = run("store", command, directory)

    assert (result.exit_code, result.stderr) == (
        2,
        f"journal: no journal found at {directory}. Pass the directory that your service opens.\n",
    )
    assert list(tmp_path.rglob("*")) == [directory] * exists


@pytest.mark.slow
def test_verify_exits_with_1_on_corruption(path: Path) -> None:
    assert run("store", "verify", path).stdout == "no problems found\n"
    data = (path / "data.mdb").read_bytes()
    (path / "data.mdb").write_bytes(data.replace(b"order-2", b"order-3"))

    result = run("store", "verify", path)

    assert result.exit_code == 1
    assert "position 2" in result.stdout


def test_log_prints_every_record_as_json(path: Path) -> None:
    entries = run_json("log", path)

    assert run_json("store", "stats", path)[0]["head"] == len(entries)
    assert entries[1]["data"] == {"order": 2}
    assert {entry["kind"] for entry in entries} == {"operation", "durability/effect", "durability/step"}


@pytest.mark.parametrize(
    "options",
    ["--not-performed --reason absent", "--not-performed --reason=absent", "--reason absent --not-performed"],
)
def test_not_performed_needs_no_text_besides_the_reason(path: Path, options: str) -> None:
    resolve = ["resolve", path, "charge", *options.split()]
    before = run_json("show", path, "charge")
    assert run(*resolve, "--dry-run").exit_code == 0
    assert run(*resolve, "--dryrun").exit_code == 2
    assert run_json("show", path, "charge") == before

    [record] = run_json(*resolve)

    assert record["phase"] == "failed"
    assert "absent" in record["error"]


@pytest.mark.parametrize("options", [("--reason", "x", "--accepted"), ("--not-performed", "--reason")])
def test_option_without_its_value_does_not_swallow_the_next_option(path: Path, options: tuple[str, ...]) -> None:
    found = run("resolve", path, "--all", "--prefix", "mail", *options, "--dry-run")

    assert found.exit_code == 2
    assert f"{options[-1]} needs a value before --dry-run" in found.stderr


@pytest.mark.parametrize(
    "option",
    [
        *["--dry-run", "--dryrun", "--actor=ann", "--dry_run", "-dry-run", "-h"],
        *[
            "\N{EN DASH}dry-run",
            "\N{EM DASH}help",
            "\N{EN DASH}dry\N{EN DASH}run",
            "\N{MINUS SIGN}dry\N{MINUS SIGN}run",
        ],
    ],
)
def test_option_does_not_swallow_one_that_is_unknown_or_has_a_value(path: Path, option: str) -> None:
    found = run("dismiss", path, "payouts", "--all", "--reason", option)

    assert found.exit_code == 2
    assert f"--reason needs a value before {option}" in found.stderr


def test_option_with_dashes_is_an_id_only_after_two_hyphens(path: Path) -> None:
    word = "\N{EN DASH}dry\N{EN DASH}run"

    refused = run("resolve", path, "--reason", "mistake", word)

    assert refused.exit_code == 2
    assert "has a dash instead of a hyphen" in refused.stderr
    assert "no effect has the key" in run("show", path, "--", word).stderr


@pytest.mark.parametrize("reason", [["--reason", "-5"], ["--reason=-h"], ["--reason", "-see the ticket"]])
def test_value_may_start_with_a_hyphen(path: Path, reason: list[str]) -> None:
    with journal.open(path) as j:
        j.append("visitors", 1, op_id="a")

    assert run("erase", path, "--stream", "visitors", *reason).exit_code == 0


@pytest.mark.slow
def test_corrupt_cursor_is_deleted_with_force(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.save_cursor("mail", 0)
    (row,) = [key + value for key, value in read_rows(tmp_path).items() if key.startswith(CURSORS)]
    flip(tmp_path, row, -1)
    delete = ["cursor", tmp_path, "mail", "--delete", "--reason=corrupt"]

    assert "use force" in run(*delete).output
    assert "cursor 'mail' was deleted" in run(*delete, "--force").output
    assert run("store", "verify", tmp_path).exit_code == 0


def test_cursor_with_a_corrupt_name_is_not_reported_as_deleted(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        j.save_cursor("mail", 0)
    (row,) = [key + value for key, value in read_rows(tmp_path).items() if key.startswith(CURSORS)]
    flip(tmp_path, row, len(CURSORS))

    result = run("cursor", tmp_path, "mail", "--delete", "--force", "--reason=corrupt")

    assert result.exit_code == 2
    assert "wrong checksum" in result.output
