"""Loading the journals that releases have left. See tests/integration/releases/README.md."""

import hashlib
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import journal
from journal._ops import locations
from journal.testing import ManualClock
from tests.support import postgres

RELEASES = Path(__file__).parent.parent / "integration" / "releases"
RELEASE_NAMES = sorted({archive.parent.name for archive in RELEASES.glob("v*/*.zip")})
FIRST_STABLE = "v1.0.0"
RC7 = "v1.0.0rc7-all"
WITH_JOBS = "v1.0.0rc6-jobs"
CONTINUED_RELEASES = [name for name in RELEASE_NAMES if name != WITH_JOBS]
STORES = ("lmdb", "postgres")
SCHEMA = "release_fixture"


@dataclass(frozen=True)
class Fixture:
    """One journal of a release, on one store."""

    release: str
    name: str
    store: str

    def read(self, name: str) -> bytes:
        with ZipFile(archive_path(self.release, self.store)) as archive:
            return archive.read(f"{self.name}/{name}")

    def write(self, name: str, content: bytes) -> None:
        member = ZipInfo(f"{self.name}/{name}")  # It has a fixed date.
        with ZipFile(archive_path(self.release, self.store), "a") as archive:
            assert member.filename not in archive.namelist(), "a fixture is never written again"
            archive.writestr(member, content, ZIP_DEFLATED)

    def report(self) -> Any:
        """Return what the release itself reported when it finished the work."""
        return json.loads(self.read("report.json"))

    def unpack(self, directory: Path) -> None:
        """Create the directory of a local journal, or of a backup of either store."""
        directory.mkdir()
        (directory / "data.mdb").write_bytes(self.read("data.mdb"))

    def unpack_mirror(self, directory: Path) -> None:
        """Put the files of the journal's mirror into a directory, if it has one."""
        with ZipFile(archive_path(self.release, self.store)) as archive:
            for member in archive.namelist():
                if member.startswith(f"{self.name}/mirror."):
                    directory.mkdir(exist_ok=True)
                    (directory / Path(member).name).write_bytes(archive.read(member))

    def load(self, location: str, work: Path, *, migrate: bool = True) -> None:
        """Put the journal at `location`, and the provider's record in `work`. A backup is restored.

        A schema is migrated too, as an operator does before starting a new release.
        """
        (work / "provider.jsonl").write_bytes(self.read("provider.jsonl"))
        if self.name == "backup":
            self.unpack(work / "backup")
            clock = ManualClock()
            clock.advance(24 * 3600)  # the end of the program's first run
            journal.restore(work / "backup", location, clock=clock)
        elif self.store == "lmdb":
            self.unpack(Path(location))
            self.unpack_mirror(work / "kept")
        else:
            load_dump(self.read("dump.sql"), location)
            if migrate:
                locations.migrate(location)


def archive_path(release: str, store: str) -> Path:
    return RELEASES / release / f"{store}.zip"


def fixtures_of(release: str, store: str) -> list[Fixture]:
    with ZipFile(archive_path(release, store)) as archive:
        names = {member.partition("/")[0] for member in archive.namelist()}
    return [Fixture(release, name, store) for name in sorted(names)]


def load_dump(dump: bytes, url: str) -> None:
    """Create a journal from a dump, as if its process had just ended."""
    schema = url.rpartition("schema=")[2]
    postgres.sql(url, dump.decode().replace(SCHEMA, schema))
    # A loaded dump counts as a restore, which an upgrade in place is not.
    postgres.sql(url, "UPDATE header SET (object_ids, system_id, timeline) = (NULL, NULL, NULL)")
    # Only its own host could see that the killed process has ended. Owners also expire by the server's clock.
    postgres.sql(url, "UPDATE heartbeats SET (opened_at, seen_at, ended_at) = (now(), now(), now())")


def run_program(program: Path, action: str, name: str, location: str, work: Path) -> None:
    command = [sys.executable, str(program / "main.py"), action, name, location]
    environment = os.environ | {"TMPDIR": str(work)}  # A restore to PostgreSQL stores the path of a temporary copy.
    done = subprocess.run(command, cwd=work, env=environment, capture_output=True, text=True, check=False, timeout=240)
    assert done.returncode == (-9 if action == "start" else 0), done.stdout + done.stderr


def checksum(release: str) -> str:
    """Return a hash of the names and contents of a release's files."""
    root = RELEASES / release
    files = {path.relative_to(root).as_posix(): path for path in root.rglob("*") if path.suffix in (".py", ".zip")}
    lines = [f"{hashlib.sha256(files[name].read_bytes()).hexdigest()}  {name}\n" for name in sorted(files)]
    return hashlib.sha256("".join(lines).encode()).hexdigest()
