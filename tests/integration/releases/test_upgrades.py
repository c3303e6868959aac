"""Work that a release has started continues after an upgrade. README.md describes the fixtures."""

import json
import shutil
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.integration.releases.edits import EDITS, RENAMES
from tests.support import cli
from tests.support.releases import RELEASES, STORES, Fixture, checksum, run_program

CHECKSUMS = {
    "v1.0": "e0e53ff394de2c68e1e9083650bf22b2aa3c639d8c47d0b42a6670b516097784",
    "v1.0.0rc2": "54ec15e44dace794bb666029f415b1a18c632cacef836467426a2cdd14df3dd7",
}

FIXTURES = [
    pytest.param(
        Fixture(release, directory.name, store),
        id=f"{release}-{directory.name}-{store}",
        marks=getattr(pytest.mark, store),
    )
    for release in CHECKSUMS
    for store in STORES
    for directory in sorted((RELEASES / release / store).glob("*/"))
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
def test_journal_finishes_as_it_does_without_an_upgrade(
    fixture: Fixture, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    location = str(tmp_path / "data") if fixture.store == "lmdb" else request.getfixturevalue("postgres_url")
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


def test_fixtures_are_unchanged() -> None:
    """If this fails, restore the files. A change to a program belongs in edits.py."""
    assert {directory.name: checksum(directory.name) for directory in RELEASES.glob("v*")} == CHECKSUMS
