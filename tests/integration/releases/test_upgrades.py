"""Work that a release has started continues after an upgrade. README.md describes the fixtures."""

import json
import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.integration.releases.edits import EDITS, RENAMES
from tests.integration.releases.settlements import ADJUSTMENTS, SETTLEMENTS, Expected
from tests.support import cli
from tests.support.releases import RELEASES, STORES, Fixture, checksum, run_program

CHECKSUMS = {
    "v0.7": "751061e95cc3b29ec60ce8679b7bbae57ea2f346926a7abee8e0d5ae65ba2f5f",
    "v1.0": "e0e53ff394de2c68e1e9083650bf22b2aa3c639d8c47d0b42a6670b516097784",
    "v1.0.0rc2": "54ec15e44dace794bb666029f415b1a18c632cacef836467426a2cdd14df3dd7",
}

NEEDS_RELEASE = pytest.mark.needs("git history")
FIXTURES = [
    pytest.param(
        Fixture(release, directory.name, store),
        id=f"{release}-{directory.name}-{store}",
        marks=[getattr(pytest.mark, store), *([NEEDS_RELEASE] if (release, directory.name) in SETTLEMENTS else [])],
    )
    for release in CHECKSUMS
    for store in STORES
    for directory in sorted((RELEASES / release / store).glob("*/"))
    if directory.name != "accounts"  # All its handlers have to be retired. See test_public_streams.py.
]


def edited_program(release: str, directory: Path) -> Path:
    shutil.copytree(RELEASES / release / "program", directory)
    for edit in EDITS.get(release, []):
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
def test_migrated_journal_finishes_as_it_does_without_an_upgrade(
    fixture: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if fixture.store == "lmdb" else request.getfixturevalue("postgres_url")
    fixture.load(location, tmp_path)
    expected = Expected(requests_in(fixture.read("provider-finished.jsonl")), fixture.report())

    if settlements := SETTLEMENTS.get((fixture.release, fixture.name)):
        refusal = cli.run("store", "migrate", location)
        assert refusal.exit_code != 0
        old_version = request.getfixturevalue("old_version")
        for settlement in settlements:
            assert settlement.item in refusal.output
            settlement.settle(old_version, location, tmp_path)
            settlement.adjust(expected)
    if adjust := ADJUSTMENTS.get((fixture.release, fixture.name)):
        adjust(expected)

    if fixture.name != "backup":  # The restore has migrated it.
        run_command("store", "migrate", location)
    run_command("store", "verify", location)
    run_program(edited_program(fixture.release, tmp_path / "program"), "finish", fixture.name, location, tmp_path)

    requests = requests_in((tmp_path / "provider.jsonl").read_bytes())
    counts = Counter(each["what"] for each in requests if each["outcome"] == "done")
    assert [what for what, count in counts.items() if count > 1] == []
    old_keys = {each["what"]: each.get("idempotency_key") for each in requests_in(fixture.read("provider.jsonl"))}
    for each in requests:
        if each["what"] in old_keys:
            assert each.get("idempotency_key") == old_keys[each["what"]], each
    assert requests == expected.requests

    report = json.loads((tmp_path / "report.json").read_text())
    jobs = report["after"]["jobs"]
    assert {name: job for name, job in jobs.items() if job["status"] not in ("completed", "failed", "cancelled")} == {}
    for part, content in expected.report.items():
        assert report[part] == content
    run_command("store", "verify", location)


def test_fixtures_are_unchanged() -> None:
    """If this fails, restore the files. A change to a program belongs in edits.py."""
    assert {directory.name: checksum(directory.name) for directory in RELEASES.glob("v*")} == CHECKSUMS


# The first test checks that the migrated journals match these reports.


@pytest.mark.parametrize("store", STORES)
def test_version_0_7_left_shapes_handovers_and_cancelled_calls(store: str) -> None:
    shapes = Fixture("v0.7", "shapes", store).report()["result"]
    handover = Fixture("v0.7", "handover", store).report()
    before, after = handover["before"]["jobs"], handover["after"]["jobs"]
    party = Fixture("v0.7", "cancelled", store).report()["after"]["jobs"]["party/1"]

    assert (shapes["rename_is_refused"], shapes["rollback_is_refused"]) == (True, False)
    assert shapes["sales"] == [[1, True], [2, True], [3, False]]
    for name, result in {"bill/coupon": "charge 700", "bill/free": "charge 0", "approve/1": "later"}.items():
        assert (before[name]["status"], after[name]["result"]) == ("pending", result)
    assert (before["reopen/1"]["reason"], after["reopen/1"]["status"]) == ("code-changed", "completed")
    assert party["result"] == [2, 1, 3]


@pytest.mark.parametrize("store", STORES)
def test_version_0_7_left_held_calls_refusals_and_logged_outcomes(store: str) -> None:
    report = Fixture("v0.7", "held", store).report()
    reasons, jobs = report["result"], report["after"]["jobs"]

    assert reasons["fulfil/early"] == reasons["fulfil/late"] == "arguments-changed"
    assert reasons["pay/early"] == reasons["pay/late"] == reasons["pay/response-lost"] == "refused"
    assert jobs["travel/early"]["result"] == jobs["travel/late"]["result"] == "declined"
