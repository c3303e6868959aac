"""Loading the journals that releases have left. See tests/integration/releases/README.md."""

import gzip
import hashlib
import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import journal
from journal.testing import ManualClock
from tests.support import postgres

RELEASES = Path(__file__).parent.parent / "integration" / "releases"
STORES = ("lmdb", "postgres")
SCHEMA = "release_fixture"


@dataclass(frozen=True)
class Fixture:
    """One journal of a release, on one store."""

    release: str
    name: str
    store: str

    @property
    def directory(self) -> Path:
        return RELEASES / self.release / self.store / self.name

    def read(self, name: str) -> bytes:
        return gzip.decompress((self.directory / f"{name}.gz").read_bytes())

    def write(self, name: str, content: bytes) -> None:
        (self.directory / f"{name}.gz").write_bytes(gzip.compress(content, mtime=0))

    def report(self) -> Any:
        """Return what the release itself reported when it finished the work."""
        return json.loads(self.read("report.json"))

    def unpack(self, directory: Path) -> None:
        """Create the directory of a local journal, or of a backup of either store."""
        directory.mkdir()
        (directory / "data.mdb").write_bytes(self.read("data.mdb"))

    def load(self, location: str, work: Path) -> None:
        """Put the journal at `location`, and the provider's record in `work`. A backup is restored."""
        (work / "provider.jsonl").write_bytes(self.read("provider.jsonl"))
        if self.name == "backup":
            self.unpack(work / "backup")
            clock = ManualClock()
            clock.advance(24 * 3600)  # the end of the program's first run
            journal.restore(work / "backup", location, clock=clock)
        elif self.store == "lmdb":
            self.unpack(Path(location))
        else:
            schema = location.rpartition("schema=")[2]
            postgres.sql(location, self.read("dump.sql").decode().replace(SCHEMA, schema))
            # A loaded dump counts as a restore, which an upgrade in place is not.
            postgres.sql(location, "UPDATE header SET (object_ids, system_id, timeline) = (NULL, NULL, NULL)")
            # Only its own host could see that the killed process has ended. Owners also expire by the server's clock.
            postgres.sql(location, "UPDATE heartbeats SET (opened_at, seen_at, ended_at) = (now(), now(), now())")


def run_program(program: Path, action: str, name: str, location: str, work: Path) -> None:
    command = [sys.executable, str(program / "main.py"), action, name, location]
    done = subprocess.run(command, cwd=work, capture_output=True, text=True, check=False, timeout=240)
    assert done.returncode == (-9 if action == "start" else 0), done.stdout + done.stderr


def checksum(release: str) -> str:
    """Return a hash of the names and contents of a release's files."""
    root = RELEASES / release
    files = {path.relative_to(root).as_posix(): path for path in root.rglob("*") if path.suffix in (".py", ".gz")}
    lines = [f"{hashlib.sha256(files[name].read_bytes()).hexdigest()}  {name}\n" for name in sorted(files)]
    return hashlib.sha256("".join(lines).encode()).hexdigest()
