"""Tags in backups, restores and moves, and after a repair of a local journal."""

import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal, Tag
from journal._backends.lmdb.format import with_checksum
from journal._base.format.packing import pack_u64
from journal._base.format.tables import DATA_TABLES, TAG_COMPLETE, TAG_MARKS, TAG_NEEDS, tag_value_key
from journal.errors import CorruptRecordError
from tests.support.cli import audit_findings, json_logger, run, run_json
from tests.support.lmdb_files import flip, read_rows, write_rows
from tests.support.rows import before_call


@dataclass
class Registered:
    name: str


by_name = Tag("username", Registered, lambda event: event.name)
ANN = tag_value_key("username", "ann")


def open_tagged(location: Path | str, **options: Any) -> Journal:
    return journal.open(location, create=True, events=Registered, tags=[by_name], **options)


def fill(j: Journal) -> None:
    """Store two events of "ann" and one of "bob". The last is stored after the tag is complete."""
    j.append("user-1", Registered("ann"), op_id="1")
    j.append("user-2", Registered("bob"), op_id="2")
    assert ids(j, "ann") == ["1"]
    j.append("user-3", Registered("ann"), op_id="3")


def ids(j: Journal, name: str) -> list[str]:
    return [event.op_id for event in j.read(by_name(name))]


def count_builds(j: Journal) -> int:
    return sum(entry.kind == "tags" and entry.fields["state"] == "complete" for entry in j.store.log())


def check_copy(location: Path | str) -> None:
    """Check that a copy needs no build, and that it still notices a writer that lacks the tag."""
    with open_tagged(location) as j:
        assert (ids(j, "ann"), ids(j, "bob"), count_builds(j)) == (["1", "3"], ["2"], 1)
    with journal.open(location, events=Registered) as untagged:
        untagged.append("user-4", Registered("ann"), op_id="4")
    with open_tagged(location) as j:
        assert ids(j, "ann") == ["1", "3", "4"]
        assert list(j.store.verify(deep=True)) == []


@pytest.mark.parametrize("to_postgres", [False, pytest.param(True, marks=pytest.mark.postgres)])
@pytest.mark.slow
def test_restored_backup_has_the_rows(
    new_journal_location: Callable[[], str], tmp_path: Path, request: pytest.FixtureRequest, to_postgres: bool
) -> None:
    with open_tagged(new_journal_location()) as j:
        fill(j)
        j.store.backup(tmp_path / "backup")
    target = request.getfixturevalue("postgres_url") if to_postgres else tmp_path / "restored"

    journal.restore(tmp_path / "backup", target)

    check_copy(target)


@pytest.mark.postgres
@pytest.mark.parametrize("to_postgres", [False, True])
@pytest.mark.slow
def test_moved_journal_has_the_rows(postgres_url: str, tmp_path: Path, to_postgres: bool) -> None:
    local = str(tmp_path / "local")
    source, target = (local, postgres_url) if to_postgres else (postgres_url, local)
    with open_tagged(source) as j:
        fill(j)

    assert run("store", "move", source, target).exit_code == 0

    check_copy(target)


@pytest.mark.slow
def test_vacuum_keeps_the_rows(new_journal_location: Callable[[], str]) -> None:
    location = new_journal_location()
    with open_tagged(location) as j:
        fill(j)
        j.store.vacuum()

    check_copy(location)


def test_next_read_after_reindex_builds_the_tag_again(tmp_path: Path) -> None:
    with open_tagged(tmp_path) as j:
        fill(j)
    write_rows(tmp_path, {min(key for key in read_rows(tmp_path) if key > ANN): None})

    with open_tagged(tmp_path) as j:
        assert ids(j, "ann") == ["3"]
        j.store.reindex()
        j.append("user-4", Registered("ann"), op_id="4")

        assert (ids(j, "ann"), count_builds(j)) == (["1", "3", "4"], 2)


@pytest.mark.slow
def test_reindex_during_a_read_hides_no_event(tmp_path: Path) -> None:
    expected = list(map(str, range(600)))
    with open_tagged(tmp_path) as j:
        j.append_all("users", [(op_id, Registered("ann")) for op_id in expected])
        events = j.read(by_name("ann"))
        first = next(events)

        j.store.reindex()

        assert [event.op_id for event in (first, *events)] == expected


def test_reindex_and_a_new_build_around_one_page_hide_no_event(tmp_path: Path) -> None:
    def reindex() -> None:
        j.store.reindex()
        before_call(j, "get", lambda: ids(j, "bob"))

    with open_tagged(tmp_path) as j:
        fill(j)
        before_call(j, "read_tagged", reindex)

        assert ids(j, "ann") == ["1", "3"]
        assert count_builds(j) == 2


@pytest.mark.slow
def test_corrupt_row_is_reported_and_never_reads_as_no_event(tmp_path: Path) -> None:
    with open_tagged(tmp_path) as j:
        fill(j)
    original = (tmp_path / "data.mdb").read_bytes()
    key, value = max(item for item in read_rows(tmp_path).items() if item[0].startswith(ANN))

    for offset in range(len(key + value)):
        (tmp_path / "data.mdb").write_bytes(original)
        flip(tmp_path, key + value, offset)
        with open_tagged(tmp_path, readonly=True) as j:
            assert list(j.store.verify())
            for backwards in (False, True):
                with pytest.raises(CorruptRecordError):
                    list(j.read(by_name("ann"), backwards=backwards))


@pytest.mark.parametrize(
    "key",
    [ANN + b"short", ANN + pack_u64(0), ANN + pack_u64(2), ANN[:-1], TAG_COMPLETE, TAG_MARKS + b"x", TAG_NEEDS + b"x"],
    ids=bytes.hex,
)
def test_verify_reports_a_row_that_no_version_writes(tmp_path: Path, key: bytes) -> None:
    with open_tagged(tmp_path) as j:
        fill(j)

    write_rows(tmp_path, {key: with_checksum(key, pack_u64(1))})

    with open_tagged(tmp_path, readonly=True) as j:
        assert [finding.table for finding in j.store.verify()] == [DATA_TABLES[key[:1]]]


def test_logs_cover_the_changes_of_tags(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path, log = tmp_path / "journal", tmp_path / "log.jsonl"
    with journal.open(path, create=True, events=Registered, logger=json_logger(log)) as untagged:
        untagged.append("user-0", Registered("eve"), op_id="0")
        untagged.store.backup(tmp_path / "backup")
    with open_tagged(path, logger=json_logger(log)) as j:
        fill(j)
    with journal.open(path, events=Registered, logger=json_logger(log)) as untagged:
        untagged.append("user-4", Registered("ann"), op_id="4")
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with caplog.at_level(logging.WARNING), journal.open(tmp_path / "restored") as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")

    assert "journal_restored" in caplog.text
    assert "old_logs_incomplete" not in caplog.text
    assert audit_findings(path, log) == []
    changes = [(line["tags"], line["state"]) for line in run_json("log", path) if line["kind"] == "tags"]
    assert changes[-2:] == [(["username"], "complete"), (["username"], "behind")]
