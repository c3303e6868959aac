"""A journal of an older format is refused, and every value that format 8 allows is read correctly or refused."""

import contextlib
import gzip
import shutil
import zlib
from collections.abc import Callable, Iterator
from fractions import Fraction
from pathlib import Path
from typing import Any

import lmdb
import msgspec
import pytest

import journal
from journal._base.format.packing import digest
from journal._base.format.records import CompactionRecord, SubmissionRecord
from journal._base.format.tables import CURSORS, META, RESTORED_KEY
from journal._engine.log.tag_declarations import DeclaredTag
from journal._engine.runtime.paths import is_postgres_url
from journal.errors import IdentityConflictError, UnsupportedFormatError
from tests.support import cli, models, rows
from tests.support.golden import DATA
from tests.support.postgres import sql
from tests.support.releases import SCHEMA
from tests.support.restores import Placed, Shop
from tests.support.usernames import CASE_SENSITIVE, Registered, check_taken, lowercasing, register

REFUSAL = "found format 7. Migrate it first"
HEADER_KEY = b"\x01journal"


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=[pytest.mark.postgres, pytest.mark.slow])])
def format_7(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    """Return the location of a journal of format 7."""
    if request.param == "lmdb":
        directory = tmp_path / "old"
        directory.mkdir()
        shutil.copy(DATA / "format-7" / "data.mdb", directory)
        return str(directory)
    url: str = request.getfixturevalue("postgres_url")
    dump = gzip.decompress((DATA / "format-7" / "dump.sql.gz").read_bytes()).decode()
    sql(url, dump.replace(SCHEMA, url.rpartition("schema=")[2]))
    return url


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with contextlib.ExitStack() as stack:
        yield Shop(tmp_path, stack, [tmp_path / "restored"])


def contents(location: str) -> Any:
    if not is_postgres_url(location):
        return Path(location, "data.mdb").read_bytes()
    routines = "SELECT oid, prosrc FROM pg_proc WHERE pronamespace = current_schema()::regnamespace"
    return [sorted(sql(location, query)) for query in ("TABLE header", "TABLE log", "TABLE map", routines)]


@pytest.mark.slow
def test_format_7_is_refused_and_left_unchanged(format_7: str, tmp_path: Path) -> None:
    before = contents(format_7)
    target = tmp_path / "target"
    calls: list[Callable[[], object]] = [
        lambda: journal.open(format_7, create=True),
        lambda: journal.open(format_7, readonly=True),
        lambda: journal.verify(format_7),
        lambda: journal.restore(format_7, target),
    ]
    commands = [["status", format_7], ["store", "migrate", format_7], ["store", "move", format_7, str(target)]]

    for call in calls:
        with pytest.raises(UnsupportedFormatError, match=REFUSAL):
            call()
    for command in commands:
        result = cli.run(*command)
        assert result.exit_code == 2
        assert REFUSAL in result.output

    assert contents(format_7) == before
    assert not (target / "data.mdb").exists()


@pytest.mark.parametrize("version, found", [(1, "format 1"), (2, "format 2"), (8, "a corrupt header")])
def test_header_with_a_big_endian_checksum_is_named_only_if_its_format_had_one(version, found, tmp_path):
    header = msgspec.msgpack.encode([version, "ab" * 16, 0])
    with lmdb.open(str(tmp_path)) as environment, environment.begin(write=True) as txn:
        txn.put(HEADER_KEY, header + zlib.crc32(HEADER_KEY + header).to_bytes(4, "big"))
    before = contents(str(tmp_path))

    with pytest.raises(UnsupportedFormatError, match=rf"found {found}\."):
        journal.open(tmp_path)

    assert contents(str(tmp_path)) == before


@pytest.mark.slow
@pytest.mark.postgres
def test_schema_whose_header_has_no_format_is_refused(postgres_url: str) -> None:
    journal.open(postgres_url, create=True).close()
    sql(postgres_url, "ALTER TABLE header DROP format_version, DROP level")

    with pytest.raises(UnsupportedFormatError, match=r"found format 3\. Migrate it first"):
        journal.open(postgres_url)


def test_json_from_a_hook_is_stored_without_outer_spaces(tmp_path: Path) -> None:
    hooks: dict[str, Any] = {
        "enc_hook": lambda value: msgspec.Raw(f' "{value}"\n'),
        "dec_hook": lambda cls, text: cls(text),
    }
    with journal.open(tmp_path, create=True, events=Fraction, **hooks) as j:
        j.append("shares", Fraction(1, 3), op_id="1")

    assert b',"1/3",' in (tmp_path / "data.mdb").read_bytes()


@pytest.mark.slow
def test_stored_payload_with_outer_spaces_is_verified_and_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with journal.open(tmp_path / "journal", create=True) as j:
        with monkeypatch.context() as patch:
            patch.setattr("journal._engine.log.append.encode_operation", lambda *_: (b" [1,false,1] \n", [1, False, 1]))
            j.append_all("numbers", [("1", [1, False, 1])])
        assert b" [1,false,1] \n" in (tmp_path / "journal" / "data.mdb").read_bytes()

        j.store.backup(tmp_path / "backup")

        assert list(j.store.verify()) == list(journal.verify(tmp_path / "backup")) == []
        assert j.append("numbers", [1, False, 1], op_id="1").repeated


@pytest.mark.slow
def test_submission_record_is_verified_and_copied(new_journal_location: Callable[[], str], tmp_path: Path) -> None:
    with journal.open(new_journal_location(), create=True) as j:
        j.append("orders", "book", op_id="1")
        rows.commit(j, records=[SubmissionRecord("orders", 1, "1", at=0)])
        j.append("orders", "pen", op_id="2")

        j.store.backup(tmp_path / "backup")

        assert list(j.store.verify()) == list(journal.verify(tmp_path / "backup")) == []
        assert [event.data for event in j.read()] == ["book", "pen"]


def test_writer_notices_an_upcast_that_a_required_tag_does_not_mark(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(DeclaredTag, "stored_names", property(lambda tag: sorted(tag.class_names | tag.upcast_keys)))
        with journal.open(tmp_path, create=True, **lowercasing("Registered")) as j:
            j.execute(register, "1", "ann", key="1")

    with journal.open(tmp_path, **CASE_SENSITIVE["tagged struct"].options) as j:
        j.append("users", Registered("Bob"), op_id="1")

    with journal.open(tmp_path, **lowercasing("Registered")) as j:
        check_taken(j, "bob")


def test_cursor_whose_failure_has_no_delay_field_continues(shop: Shop) -> None:
    handled = shop.j.append("orders", Placed(), op_id="handled")
    shop.j.append("orders", Placed(), op_id="failed")
    failure = [1, False, "KeyError: 'address'", None, None]
    cursor = [handled.position, None, shop.clock(), 0, failure, "recover", 0, 0, False, 0, 0, False]
    rows.commit(shop.j, rows=[(CURSORS + b"mailer", msgspec.msgpack.encode(cursor))])

    def intents(event: journal.Committed[Any]) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("mail"), lambda: shop.send(event.op_id), idempotent=False)]

    shop.j.recover("mailer", intents=intents)

    assert shop.sent == ["failed"]


def test_restore_without_the_field_for_pass_logged_counts_as_confirmed(shop: Shop) -> None:
    shop.lose()
    restore = shop.j.admin.restored()
    assert restore is not None
    confirmed = ["ab" * 16, restore.head, shop.clock(), shop.clock(), int(shop.j.head()), 0, 0, False]
    rows.commit(shop.j, rows=[(RESTORED_KEY, msgspec.msgpack.encode(confirmed))])

    assert shop.j.admin.status().restore is None


def test_type_that_was_recorded_without_upcast_keys_is_compared(tmp_path: Path) -> None:
    letter = {"name": "Letter", "fields": {"recipient": {"default": b"\x12\xae2\xcb"}}}
    shape = {"classes": [letter], "roots": [0], "is_sole": True}
    history = {"use": ["event", ""], "name": "Letter", "shapes": [shape], "incarnation": ""}
    key = META + b"shapes/" + digest(msgspec.msgpack.encode([history["use"], history["name"]]))
    with journal.open(tmp_path, create=True) as j:
        j.append("letters", {"recipient": "ann"}, op_id="1")
        rows.commit(j, rows=[(key, msgspec.msgpack.encode(history))])

    with pytest.raises(TypeError, match="loses 'recipient' and gains 'address'"):
        journal.open(tmp_path, events=models.dataclass("Letter", address=(str, "")))


def test_erased_id_stays_refused_if_its_record_marks_only_the_state(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.j.append("orders", Placed(), op_id="1")
    shop.j.store.compact("orders", shop.j.head())
    with monkeypatch.context() as patch:
        patch.setattr("journal._ops.retention.erasure.CompactionRecord", lambda *fields, **_: CompactionRecord(*fields))
        shop.j.admin.erase_stream("orders", actor="ann", reason="asked")
    shop.j.store.reset("orders")

    with pytest.raises(IdentityConflictError):
        shop.j.append("orders", Placed(), op_id="1")


def test_logs_with_only_the_notice_of_a_crash_do_not_confirm_a_restore(shop: Shop) -> None:
    shop.lose(lambda: shop.j.effect("k", run=shop.send))
    (log,) = shop.logs
    (intent,) = [line for line in log.read_text().splitlines() if line.startswith("effect_intended")]
    log.write_text(intent.replace("effect_intended", "effect_unresolved reason='owner-dead'") + "\n")

    with pytest.raises(ValueError, match="no info lines"):
        shop.j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
