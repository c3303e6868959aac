"""Payloads with spaces around their JSON, which version 0.7 stored and hashed as they were."""

from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import msgspec
import pytest

import journal
from journal._runtime.locations import migrate, move
from journal.admin import Admin
from tests.support.migration import OtherVersion
from tests.support.postgres import sql

PAYLOADS = [b"1\n", b" \t2", b'\r\n ",false,1]" \n', b" [1,false,1] "]
COUNT = journal.Reducer(initial=int, apply=lambda count, _: count + 1, type=int)

WRITE = f"""
import msgspec
texts = {{repr(msgspec.json.decode(text)): text for text in {PAYLOADS!r}}}
class Event:
    def __init__(self, name): self.name = name
    def __eq__(self, other): return self.name == other.name
hooks = dict(enc_hook=lambda event: msgspec.Raw(texts[event.name]), dec_hook=lambda _, value: Event(repr(value)))
with journal.open(location, operation=Event, **hooks) as j:
    for stream, metadata in (("plain", None), ("with-metadata", dict(note=",false,"))):
        j.append_all(stream, [(str(number), Event(name)) for number, name in enumerate(texts)], metadata=metadata)
"""


def check(location: str | Path) -> None:
    """Check that a journal verifies, and recognizes each event that `WRITE` has appended."""
    with journal.open(location, state=COUNT) as j:
        assert list(j.verify()) == []
        for stream in ("plain", "with-metadata"):
            events = [(str(number), msgspec.json.decode(text)) for number, text in enumerate(PAYLOADS)]
            assert all(result.repeated for result in j.append_all(stream, events))


@pytest.fixture
def old(old_version: OtherVersion, new_journal_location: Callable[[], str]) -> str:
    location = new_journal_location()
    old_version.run(f"location = {location!r}")
    old_version.run(WRITE)
    return location


def test_json_from_a_hook_is_stored_without_outer_spaces(tmp_path: Path) -> None:
    hooks: dict[str, Any] = {
        "enc_hook": lambda value: msgspec.Raw(f' "{value}"\n'),
        "dec_hook": lambda cls, text: cls(text),
    }
    with journal.open(tmp_path, events=Fraction, **hooks) as j:
        j.append("shares", Fraction(1, 3), op_id="1")
    assert b',"1/3",' in (tmp_path / "data.mdb").read_bytes()


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_old_payloads_are_backed_up_compacted_and_erased(old: str, tmp_path: Path) -> None:
    migrate(old)
    check(old)
    with journal.open(old, state=COUNT) as j:
        j.backup(tmp_path / "backup")
        j.vacuum()
        j.compact("with-metadata", j.head())
        Admin(j).erase_stream("plain", actor="ann", reason="asked")
        assert list(j.verify()) == []

    journal.restore(tmp_path / "backup", tmp_path / "restored")
    check(tmp_path / "restored")


@pytest.mark.slow
@pytest.mark.postgres
@pytest.mark.needs("git history")
def test_old_payloads_keep_their_bytes_and_digests_in_moves(old: str, tmp_path: Path, new_postgres_url: Any) -> None:
    first, last = new_postgres_url(), new_postgres_url()
    migrate(old)

    move(old, first)
    move(first, tmp_path)
    move(tmp_path, last)

    check(last)
    log = sql(last, "SELECT digest, body FROM log ORDER BY position")
    assert log == sql(first, "SELECT digest, body FROM log ORDER BY position")
    assert all(text in body for text, (_, body) in zip(2 * PAYLOADS, log, strict=True))


@pytest.mark.slow
@pytest.mark.needs("git history")
def test_directory_that_version_0_7_cannot_back_up_is_restored(old_version: OtherVersion, tmp_path: Path) -> None:
    old_version.run(f"location = {str(tmp_path / 'old')!r}")
    old_version.run(WRITE)
    journal.restore(tmp_path / "old", tmp_path / "restored")
    check(tmp_path / "restored")
