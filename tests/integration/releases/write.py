"""Writes the fixtures of a new release. README.md has the steps.

Usage: python -m tests.integration.releases.write RELEASE DIRECTORY NAME...
"""

import re
import shutil
import sys
from pathlib import Path

from tests.support import postgres
from tests.support.releases import RELEASES, SCHEMA, STORES, WITH_JOBS, Fixture, checksum, run_program


def write(fixture: Fixture, server: str, work: Path) -> None:
    """Save the journal of a killed program. Then let the program finish in place, and save the outcome."""
    work.mkdir(parents=True)
    program = shutil.copytree(RELEASES / fixture.release / "program", work / "program")
    location = str(work / "data") if fixture.store == "lmdb" else postgres.with_schema(server, SCHEMA)
    (work / "provider.jsonl").touch()
    run_program(program, "start", fixture.name, location, work)
    fixture.write("provider.jsonl", (work / "provider.jsonl").read_bytes())
    for file in work.glob("kept/*"):
        fixture.write(file.name, file.read_bytes())
    if fixture.name == "backup":
        fixture.write("data.mdb", (work / "backup" / "data.mdb").read_bytes())
        shutil.rmtree(work / "backup")
        fixture.load(location, work)
    elif fixture.store == "lmdb":
        fixture.write("data.mdb", Path(location, "data.mdb").read_bytes())
    else:
        dump = postgres.run("pg_dump", "--rows-per-insert=1000", "--no-owner", "--schema", SCHEMA, server)
        fixture.write("dump.sql", re.sub(r"(?m)^\\.*\n", "", dump).encode())  # without the commands of psql

    if fixture.release != WITH_JOBS:  # No later version can finish these.
        run_program(program, "finish", fixture.name, location, work)
        fixture.write("provider-finished.jsonl", (work / "provider.jsonl").read_bytes())
        fixture.write("report.json", (work / "report.json").read_bytes())
    postgres.sql(server, f"DROP SCHEMA IF EXISTS {SCHEMA}, {SCHEMA}_original CASCADE")
    shutil.rmtree(work)


def stores_for(name: str) -> tuple[str, ...]:
    if name.startswith("mirror"):
        return ("lmdb",)
    return ("postgres",) if name == "outbox" else STORES


def main(release: str, directory: str, *names: str) -> None:
    with postgres.cluster_root():
        cluster = postgres.Cluster()
        cluster.start()
        for name in names:
            for store in stores_for(name):
                write(Fixture(release, name, store), cluster.url, Path(directory, store))
    print(checksum(release))


if __name__ == "__main__":
    main(*sys.argv[1:])
