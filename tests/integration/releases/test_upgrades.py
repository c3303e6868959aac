"""Work that a release has started continues after an upgrade. README.md describes the fixtures."""

import json
import re
import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

import journal
from journal.admin import Admin
from tests.integration.releases.edits import EDITS, KEEP_REPEATING, RENAMES, Edit
from tests.support import cli, models
from tests.support.releases import RELEASE_NAMES, RELEASES, STORES, Fixture, checksum, fixtures_of, run_program

CHECKSUMS = {
    "v1.0.0rc3": "b830130a9bc040bbf890d01c3c3228a1914a36eca9e2fddc1748de5ff676cd11",
    "v1.0.0rc4": "82564e066171a70019c22a555531bffab205f84b080b810a9620130231e7c926",
    "v1.0.0rc5": "e2778fbf8fe508afe82a839df93c4db5005b3a8bbd2e2c3d2c1b3e3282399aee",
    "v1.0.0rc6": "e2f79be13cdf8035e134df8ba33458f4d8e2e29a5cb3ebb6f89da9c63479d5e4",
}

AGENT_FIXTURE = ("v1.0.0rc3", "agent")
"""Its program needs the adapter for Pydantic AI, which 1.0.0rc5 removed, so its jobs cannot finish."""

FIXTURES = [
    pytest.param(fixture, id=f"{release}-{fixture.name}-{store}", marks=getattr(pytest.mark, store))
    for release in CHECKSUMS
    for store in STORES
    for fixture in fixtures_of(release, store)
    if (release, fixture.name) != AGENT_FIXTURE
]

LOG_NAMES = ("json.log", "console.log", "key-value.log", "logfmt.log", "plain.log")
"""The logs of the fixture `backed_up`, which have the same lines in each format."""
FORMER_POSITION_FIELD = "operation_position"
"""The name under which 1.0.0rc2 logged `event_position`."""


@pytest.fixture(params=[pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
def backed_up(request: pytest.FixtureRequest) -> Fixture:
    return Fixture("v1.0.0rc3", "backed_up", request.param)


def new_location(fixture: Fixture, work: Path, request: pytest.FixtureRequest) -> str:
    return str(work / "data") if fixture.store == "lmdb" else str(request.getfixturevalue("postgres_url"))


def unpack_logs(fixture: Fixture, work: Path) -> list[Path]:
    """Put the logs where the program appends to them."""
    (work / "kept").mkdir()
    logs = [work / "kept" / name for name in LOG_NAMES]
    for log in logs:
        log.write_bytes(fixture.read(log.name))
    return logs


def edited_program(release: str, directory: Path, *, without: Edit | None = None) -> Path:
    shutil.copytree(RELEASES / release / "program", directory)
    for edit in EDITS.get(release, []):
        if edit == without:
            continue
        source = (directory / edit.file).read_text()
        assert source.count(edit.old) == 1, edit
        (directory / edit.file).write_text(source.replace(edit.old, edit.new))
    for rename in RENAMES.get(release, []):
        files = [file for file in directory.glob("*.py") if rename.old in file.read_text()]
        assert files, rename
        for file in files:
            file.write_text(file.read_text().replace(rename.old, rename.new))
    return directory


def requests_in(record: bytes) -> list[Any]:
    return [json.loads(line) for line in sorted(record.splitlines())]


def run_command(*arguments: str) -> None:
    result = cli.run(*arguments)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize("fixture", FIXTURES)
def test_journal_finishes_as_it_does_without_an_upgrade(
    fixture: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = new_location(fixture, tmp_path, request)
    fixture.load(location, tmp_path)

    run_command("store", "verify", location)
    run_program(edited_program(fixture.release, tmp_path / "program"), "finish", fixture.name, location, tmp_path)

    requests = requests_in((tmp_path / "provider.jsonl").read_bytes())
    counts = Counter(each["what"] for each in requests if each["outcome"] == "done")
    assert [what for what, count in counts.items() if count > 1] == []
    old_keys = {each["what"]: each.get("idempotency_key") for each in requests_in(fixture.read("provider.jsonl"))}
    for each in requests:
        if each["what"] in old_keys:
            assert each.get("idempotency_key") == old_keys[each["what"]], each
    assert requests == requests_in(fixture.read("provider-finished.jsonl"))

    report = json.loads((tmp_path / "report.json").read_text())
    jobs = report["after"]["jobs"]
    assert {name: job for name, job in jobs.items() if job["status"] not in ("completed", "failed", "cancelled")} == {}
    for part, content in fixture.report().items():
        assert report[part] == content
    run_command("store", "verify", location)


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
def test_journal_of_the_removed_adapter_passes_verification(
    store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    fixture = Fixture(*AGENT_FIXTURE, store)
    location = new_location(fixture, tmp_path, request)
    fixture.load(location, tmp_path)

    run_command("store", "verify", location)


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
def test_effect_without_a_period_becomes_uncertain_if_a_release_started_it_a_day_ago(
    store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    fixture = Fixture("v1.0.0rc3", "unfinished", store)
    location = new_location(fixture, tmp_path, request)
    fixture.load(location, tmp_path)
    program = edited_program(fixture.release, tmp_path / "program", without=KEEP_REPEATING)

    run_program(program, "finish", fixture.name, location, tmp_path)

    def old_payments(record: bytes) -> list[Any]:
        return [each for each in requests_in(record) if re.match("(intent|run_effect) bare-old", each["what"])]

    payments = old_payments((tmp_path / "provider.jsonl").read_bytes())
    assert payments == old_payments(fixture.read("provider.jsonl"))
    with journal.open(location, readonly=True) as j:
        uncertain = [record for record in j.effects(phase="uncertain") if "bare-old" in str(record.key)]
    assert len(uncertain) == len(payments) == 6


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
def test_unsent_intent_that_a_release_committed_with_the_previous_event_runs_once(
    store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    fixture = Fixture("v1.0.0rc4", "forgotten", store)
    location = new_location(fixture, tmp_path, request)
    fixture.load(location, tmp_path)
    # A kill just before the last request would have left the same journal.
    provider = tmp_path / "provider.jsonl"
    *received, unsent = provider.read_bytes().splitlines(keepends=True)
    assert json.loads(unsent)["what"] == "post killed-after"
    provider.write_bytes(b"".join(received))
    with journal.open(location, readonly=True) as j:
        (outcome,) = j.effects(phase="accepted")
        (intent,) = j.effects(phase="intent")
    assert intent.position == outcome.position + 1

    run_program(edited_program(fixture.release, tmp_path / "program"), "finish", fixture.name, location, tmp_path)

    assert requests_in(provider.read_bytes()) == requests_in(fixture.read("provider-finished.jsonl"))


@pytest.mark.parametrize(
    "log_name, position_field", [*((name, "event_position") for name in LOG_NAMES), ("json.log", FORMER_POSITION_FIELD)]
)
def test_backup_that_is_confirmed_with_the_logs_of_a_release_repeats_no_effect(
    backed_up: Fixture, log_name: str, position_field: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = new_location(backed_up, tmp_path, request)
    log, backup, provider = tmp_path / "old.log", tmp_path / "backup", tmp_path / "provider.jsonl"
    log.write_bytes(backed_up.read(log_name).replace(b"event_position", position_field.encode()))
    provider.write_bytes(backed_up.read("provider.jsonl"))
    backup.mkdir()
    (backup / "data.mdb").write_bytes(backed_up.read("backup.mdb"))

    run_command("store", "restore", str(backup), location)
    *losses, summary = cli.run_json("store", "confirm-restored", location, "--logs", log, "--dry-run")
    assert summary["totals"] == {"effect": 4, "event": 1, "job": 1, "message": 1}
    (message,) = [loss for loss in losses if loss["lost"] == "message"]
    with journal.open(location, readonly=True) as j:
        recipient = Admin(j).job("order", "bob").job
    assert message["event_position"] == str(recipient.event_position)

    # Only the logged effects are then looked up, so one that was missed in the logs would run again.
    run_command("store", "confirm-restored", location, "--logs", str(log), "--look-up-for", "0", "--reason", "restored")
    run_program(edited_program(backed_up.release, tmp_path / "program"), "finish", backed_up.name, location, tmp_path)

    assert requests_in(provider.read_bytes()) == requests_in(backed_up.read("provider-finished.jsonl"))


def test_logs_of_a_release_pass_the_audit_before_and_after_this_version_adds_lines(
    backed_up: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = new_location(backed_up, tmp_path, request)
    backed_up.load(location, tmp_path)
    logs = unpack_logs(backed_up, tmp_path)

    for log in logs:
        run_command("audit", "logs", location, str(log), "--complete")
    run_program(edited_program(backed_up.release, tmp_path / "program"), "finish", backed_up.name, location, tmp_path)
    for log in logs:
        run_command("audit", "logs", location, str(log), "--complete")


def test_audit_compares_a_field_that_a_release_logged_under_another_name(
    backed_up: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = new_location(backed_up, tmp_path, request)
    backed_up.load(location, tmp_path)

    for log in unpack_logs(backed_up, tmp_path):
        wrong_lines = re.sub(r"(event_position.*?)\d{16}", r"\g<1>7", log.read_text(), count=1)
        log.write_text(wrong_lines.replace("event_position", FORMER_POSITION_FIELD))
        finding, _summary = cli.run_json("audit", "logs", location, log)
        assert re.match(r"the log has event_position '?7'?, but the journal has", finding["problem"])


def test_types_that_a_release_recorded_after_a_restore_are_still_compared(
    backed_up: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = new_location(backed_up, tmp_path, request)
    backed_up.load(location, tmp_path)

    with pytest.raises(TypeError, match="loses 'recipient' and gains 'address'"):
        journal.open(location, events=models.dataclass("Letter", address=(str, "")))


def test_fixtures_are_unchanged() -> None:
    """If this fails, restore the files. A change to a program belongs in edits.py."""
    assert {release: checksum(release) for release in RELEASE_NAMES} == CHECKSUMS
