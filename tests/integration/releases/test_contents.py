"""The fixtures have every kind of stored value, and no path of the machine that wrote them."""

import re
from pathlib import Path
from typing import Any, get_args
from zipfile import ZipFile

import pytest

import journal
from journal._base.format.records import LogRecord, Phase, StoredEffectEvent, SubmissionRecord
from journal._base.format.tables import DATA_TABLES, INDEX_TABLES
from journal._base.storage import Reader, prefix_end
from tests.support import postgres
from tests.support.releases import CONTINUED_RELEASES, FIRST_STABLE, RELEASE_NAMES, STORES, archive_path, fixtures_of

TABLES = DATA_TABLES | INDEX_TABLES
POSTGRES_TABLES = {"outbox", "unchecked", "refused"}
"""Only PostgreSQL has `enqueue`."""

MACHINE_PATH = re.compile(rb"/(?:tmp\w*|var|dev|home|root|Users|usr|opt|mnt|work)/[\w./-]*")
BYTEA_LITERAL = re.compile(rb"'\\x([0-9a-f]+)'")


def records_in(reader: Reader) -> list[Any]:
    records: list[Any] = []
    after = 0
    while rows := reader.read_log(after, 1000):
        records += [row.record for row in rows]
        after = rows[-1].position
    return records


def tables_in(reader: Reader) -> set[str]:
    return {name for prefix, name in TABLES.items() if reader.scan(prefix, prefix_end(prefix), 1)}


@pytest.mark.parametrize("store", [pytest.param(store, marks=getattr(pytest.mark, store)) for store in STORES])
@pytest.mark.parametrize("releases", [CONTINUED_RELEASES, [FIRST_STABLE]], ids=["all", FIRST_STABLE])
def test_fixtures_have_every_record_type_and_table(
    releases: list[str], store: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    url = request.getfixturevalue("postgres_url") if store == "postgres" else None
    fixtures = [fixture for release in releases for fixture in fixtures_of(release, store)]
    records = []
    tables = set()

    for fixture in fixtures:
        if fixture.name == "backup":  # To restore it, this version would write rows of its own.
            continue
        location = url or str(tmp_path / f"{fixture.release}-{fixture.name}")
        fixture.load(location, tmp_path, migrate=False)
        with journal.open(location, readonly=True) as j:
            records += records_in(j._store)
            tables |= tables_in(j._store)
        if url:
            postgres.sql(url, f"DROP SCHEMA {url.rpartition('=')[2]} CASCADE")

    # No supported release writes a `SubmissionRecord`, so test_older_formats.py has to make one.
    assert set(get_args(LogRecord)) - set(map(type, records)) == {SubmissionRecord}
    assert {record.phase for record in records if isinstance(record, StoredEffectEvent)} == set(Phase)
    unused_tables = {"submissions"} if url else {"submissions", *POSTGRES_TABLES}
    if releases == [FIRST_STABLE]:
        unused_tables.add("links")
    assert set(TABLES.values()) - tables == unused_tables


@pytest.mark.parametrize("release", RELEASE_NAMES)
@pytest.mark.parametrize("store", STORES)
def test_fixtures_have_no_temporary_or_machine_path(release: str, store: str) -> None:
    with ZipFile(archive_path(release, store)) as archive:
        for name in archive.namelist():
            # A dump has its records in hexadecimal.
            content = BYTEA_LITERAL.sub(lambda match: bytes.fromhex(match[1].decode()), archive.read(name))
            assert MACHINE_PATH.findall(content) == [], name
