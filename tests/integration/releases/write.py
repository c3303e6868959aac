"""Writes the fixtures of a new release. README.md has the steps.

Usage: python -m tests.integration.releases.write RELEASE NAME...
"""

import contextlib
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.integration.releases.settlements import SETTLEMENTS
from tests.support import cli, postgres
from tests.support.migration import OtherVersion, extract_release
from tests.support.releases import RELEASES, SCHEMA, STORES, Fixture, checksum, run_program

MIGRATED_FROM = {
    "migrated": ("v0.7", "jobs"),
    "migrated_service": ("v0.7", "service"),
    "migrated_window": ("v0.7", "window"),
}
"""The new fixtures that do not start empty, each with the release and name of the fixture that it continues."""


def load_and_migrate(earlier: Fixture, location: str, work: Path) -> None:
    earlier.load(location, work)
    for settlement in SETTLEMENTS.get((earlier.release, earlier.name), []):
        source = extract_release(earlier.release.removeprefix("v"), work / "release")
        with contextlib.closing(OtherVersion(source)) as old_version:
            settlement.settle(old_version, location, work)
    migration = cli.run("store", "migrate", location)
    assert migration.exit_code == 0, migration.output


def write(fixture: Fixture, server: str, work: Path) -> None:
    """Save the journal of a killed program. Then let the program finish in place, and save the outcome."""
    fixture.directory.mkdir(parents=True)  # fails if the fixture exists
    program = shutil.copytree(RELEASES / fixture.release / "program", work / "program")
    location = str(work / "data") if fixture.store == "lmdb" else postgres.with_schema(server, SCHEMA)
    (work / "provider.jsonl").touch()
    if fixture.name in MIGRATED_FROM:
        load_and_migrate(Fixture(*MIGRATED_FROM[fixture.name], fixture.store), location, work)
    run_program(program, "start", fixture.name, location, work)
    fixture.write("provider.jsonl", (work / "provider.jsonl").read_bytes())
    if fixture.name == "backup":
        fixture.write("data.mdb", (work / "backup" / "data.mdb").read_bytes())
        shutil.rmtree(work / "backup")
        fixture.load(location, work)
    elif fixture.store == "lmdb":
        fixture.write("data.mdb", Path(location, "data.mdb").read_bytes())
    else:
        dump = postgres.run("pg_dump", "--rows-per-insert=1000", "--no-owner", "--schema", SCHEMA, server)
        fixture.write("dump.sql", re.sub(r"(?m)^\\.*\n", "", dump).encode())  # without the commands of psql

    run_program(program, "finish", fixture.name, location, work)
    fixture.write("provider-finished.jsonl", (work / "provider.jsonl").read_bytes())
    fixture.write("report.json", (work / "report.json").read_bytes())
    postgres.sql(server, f"DROP SCHEMA IF EXISTS {SCHEMA}, {SCHEMA}_original CASCADE")


def main(release: str, *names: str) -> None:
    with postgres.cluster_root():
        cluster = postgres.Cluster()
        cluster.start()
        for name in names:
            for store in STORES:
                with tempfile.TemporaryDirectory() as work:
                    write(Fixture(release, name, store), cluster.url, Path(work))
    print(checksum(release))


if __name__ == "__main__":
    main(*sys.argv[1:])
