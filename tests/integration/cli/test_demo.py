"""`journal demo` with real processes and kills."""

import contextlib
import os
import pty
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal.cli.demo import trial
from journal.cli.demo.deliveries import generate_deliveries
from journal.cli.demo.provider import Kind, ProviderClient, ProviderDatabase, ProviderRequest, serve
from tests.support.cli import run, run_json

DELIVERIES = generate_deliveries(5, unique=18, repeated=2)


@pytest.fixture
def input_path(tmp_path: Path) -> Path:
    path = tmp_path / "input.jsonl"
    path.write_bytes(b"".join(msgspec.json.encode(delivery) + b"\n" for delivery in DELIVERIES))
    return path


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_killed_service_duplicates_and_loses_nothing(
    input_path: Path, store: str, request: pytest.FixtureRequest
) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else input_path.with_name("journal")

    (report,) = run_json("demo", "--input", input_path, "--seed", 3, "--kills", 6, "--journal", location)

    with journal.open(location, readonly=True) as j:
        assert j.store.stats().effects == 18
        assert j.cursor("notifications") >= max(webhook.position for webhook in j.read("webhooks"))
    assert report["passed"], report
    assert (report["deliveries"], report["unique"], report["seed"]) == (20, 18, 3)
    assert [result["kills"] for result in report["services"].values()] == [6, 6, 6]
    providers = report["services"]["journal"]["providers"]
    assert sum(counts["sent"] for counts in providers.values()) == 18
    for kind, counts in providers.items():
        assert counts["received"] + counts["uncertain"] >= counts["sent"] > 0
        assert (counts["duplicated"], counts["lost"]) == (0, 0)
        assert counts["uncertain"] == 0 or kind == Kind.QUERYABLE


def test_two_kills_make_both_services_without_a_journal_fail(input_path: Path) -> None:
    (report,) = run_json("demo", "--input", input_path, "--kills", 2, "--seed", 3)

    failures = {
        service: [sum(counts[column] for counts in result["providers"].values()) for column in ("duplicated", "lost")]
        for service, result in report["services"].items()
    }
    assert failures == {"journal": [0, 0], "mark-after": [1, 0], "mark-before": [0, 1]}


def suggested_commands(output: str) -> list[list[str]]:
    return [shlex.split(arguments) for arguments in re.findall(r"^  journal (\w.*)", output, re.MULTILINE)]


def test_suggested_demo_keeps_its_journal_in_a_new_directory(
    input_path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("demo-1").mkdir()
    short = ("--input", input_path, "--kills", 0, "--seed", 3)

    demo, *inspections = suggested_commands(run("demo", *short).stdout)

    assert run(*demo, *short).exit_code == 0
    assert [run(*command).exit_code for command in inspections] == [0, 0]


def test_output_has_one_table_a_verdict_and_commands_to_try(
    input_path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("journal.py").write_text("raise SystemExit('this file must not shadow the library')")

    result = run("demo", "--input", input_path, "--kills", 0, "--seed", 3, "--keep", "kept files")

    assert result.exit_code == 0, result.output
    assert result.stdout.count("received") == 1
    assert "0 contradictions, 0 lines lost to kills" in result.stdout
    assert "\nPASS: with the journal, 0 duplicated, 0 lost and 0 uncertain after 0 kills.\n" in result.stdout
    assert [run(*command).exit_code for command in suggested_commands(result.stdout)] == [0, 0]
    assert run_json("store", "stats", "kept files/demo.journal")[0]["effects"] == 18


@pytest.mark.parametrize("times, violation, providers", [(2, "duplicated", 2), (0, "lost", 3)])
def test_duplicated_or_lost_effects_fail_the_demo(
    input_path: Path, monkeypatch: pytest.MonkeyPatch, times: int, violation: str, providers: int
) -> None:
    perform = ProviderDatabase.perform

    def faulty(self: ProviderDatabase, request: ProviderRequest) -> str:
        for _ in range(times):
            perform(self, request)
        return "receipt"

    monkeypatch.setattr(ProviderDatabase, "perform", faulty)

    result = run("demo", "--input", input_path, "--kills", 0, "--seed", 3)

    verdict = result.stdout.splitlines()[-1]
    assert (result.exit_code, verdict[:4], verdict.count(violation)) == (1, "FAIL", providers)


@pytest.mark.parametrize(
    "file, old, new, kills, status, expected",
    [
        ("journal/service.log", rb".*effect_accepted.*", b"", 1, 0, r"0 contradictions, [1-9]\d* lines? lost"),
        ("journal/service.log", rb".*effect_accepted.*", b"", 0, 1, "FAIL: more log lines are missing"),
        ("journal/service.log", b"effect_accepted", b"effect_failed", 1, 1, "FAIL: .* the log has effect_failed"),
        ("demo.journal/data.mdb", b"original", b"tampered", 0, 1, "Verified the journal: [1-9]"),
    ],
    ids=["line lost to a kill", "line lost without a kill", "contradiction", "corruption"],
)
def test_damage_fails_the_demo_unless_a_kill_explains_it(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    file: str,
    old: bytes,
    new: bytes,
    kills: int,
    status: int,
    expected: str,
) -> None:
    def run_and_damage(*arguments: Any) -> None:
        trial.run_trials(*arguments)
        path = tmp_path / "kept" / file
        path.write_bytes(re.sub(old, new, path.read_bytes()))

    monkeypatch.setattr("journal.cli.demo.command.run_trials", run_and_damage)
    (tmp_path / "input").write_text('{"delivery": "a", "event": "push", "payload": "original"}')

    result = run("demo", "--input", tmp_path / "input", "--kills", kills, "--seed", 3, "--keep", tmp_path / "kept")

    assert result.exit_code == status, result.output
    assert re.search(expected, result.stdout), result.output


def test_unexpected_exit_is_reported_with_the_seed(input_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ProviderDatabase, "perform", lambda *_: None)

    result = run("demo", "--input", input_path, "--kills", 0, "--seed", 3)

    assert result.exit_code == 1
    assert re.search(r"seed 3 failed: service 'journal' exited with status 1: \S+Error", result.stderr)


def test_unresponsive_service_fails_the_demo(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trial, "STALL_SECONDS_MAX", 0)

    result = run("demo")

    assert result.exit_code == 1
    assert "did not respond" in result.stderr


def test_provider_rejects_a_cancelled_attempt_that_arrives_late(tmp_path: Path) -> None:
    with (
        contextlib.closing(ProviderDatabase(tmp_path / "db")) as provider,
        serve(provider, 1, lambda *_: False) as port,
    ):
        client = ProviderClient(port, 1)
        calls = [("cancel", 1), ("perform", 1), ("find", 1), ("perform", 2), ("find", 2), ("cancel", 2)]

        receipts = [client.call(action, ProviderRequest("key", attempt)) for action, attempt in calls]

        assert receipts == [None] * 3 + ["receipt-1"] * 3
        assert provider.counts() == {"key": 1}


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_demo_leaves_no_processes_or_files(
    input_path: Path, tmp_path: Path, number: signal.Signals
) -> None:
    temporary = tmp_path / "tmp"
    temporary.mkdir()
    master, terminal = pty.openpty()
    command = [sys.executable, "-m", "journal", "demo", "--input", str(input_path), "--kills", "1000"]
    environment = os.environ | {"TMPDIR": str(temporary), "TERM": "xterm", "COLUMNS": "120"}
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=terminal, env=environment) as demo:
        os.close(terminal)
        shown = b""
        while not re.search(rb"[1-9]\d*/1000 kills", shown) or not processes_in(temporary):
            shown += os.read(master, 4096)

        demo.send_signal(number)
        with contextlib.suppress(OSError):  # The other end was closed.
            while os.read(master, 4096):
                pass
        status = demo.wait()

    os.close(master)
    assert status == 128 + number
    assert processes_in(temporary) == []
    assert list(temporary.iterdir()) == []


def processes_in(folder: Path) -> list[str]:
    lines = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # The process has exited.
            line = path.read_bytes().replace(b"\0", b" ").decode(errors="replace")
            if str(folder) in line:
                lines.append(line)
    return lines
