"""Dumps an old journal. `reading.py` runs this file with the library of an old commit.

Usage: python read_old.py LOCATION DIRECTORY

No type checker can see those libraries, so their objects are annotated as `Any`.
"""

import shlex
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any, Final

import msgspec
from dump import ConversionError, Dump, OldHeader, OldRecord, OldRow

journal: Any = import_module("journal")

_PAGE_RECORDS: Final = 256
_IN_USE: Final = "A process has the journal open for writing. Stop it, and run this again."


def _old_record(position: int, record: Any, **more_fields: bytes) -> OldRecord:
    return OldRecord(position, type(record).__name__, msgspec.structs.asdict(record) | more_fields)


class Format2:
    """Reads format 2, and format 1, which is a subset of it. Both only exist on LMDB."""

    def __init__(self, j: Any, location: str) -> None:
        self._store, self._location = j._store, location

    def check(self) -> None:
        """Raise if the journal is in use."""
        if import_module("journal._storage.owners").has_living(self._location):
            raise ConversionError(_IN_USE)

    def header(self) -> Any:
        """Return the stored header."""
        return self._store.header

    def records(self, after: int) -> list[OldRecord]:
        """Return a page of the log. An event's payload is stored beside its record."""
        entries = self._store.read(lambda view: view.entries(after, _PAGE_RECORDS))
        return [_old_record(each.position, each.record, payload=each.payload or b"") for each in entries]

    def rows(self, head: int) -> Iterator[OldRow]:
        """Yield the data rows. They have no position in these formats, so they get the last one."""
        layout: Any = import_module("journal._storage.layout")
        for prefix in (layout.RESTORED_KEY, layout.CURSOR, layout.SNAPSHOT, layout.DROPPING):
            for key, value in self._store.read(lambda view, prefix=prefix: list(view.rows(prefix))):
                yield OldRow(key, head, value)


class WithJobs:
    """Reads format 8 with the records of `App`, from either store."""

    def __init__(self, j: Any, location: str) -> None:
        self._store, self._location = j._handle.store, location
        self._admin = import_module("journal.admin").Admin(j)
        self._reads: Any = import_module("journal._store")

    def check(self) -> None:
        """Raise if the journal is in use, or has a job that would never finish."""
        if self._store.is_remote and self._store.has_other_writers():
            raise ConversionError(
                f'{_IN_USE} If it has crashed, find its ID with `old 65d44cfa store owners "$LOCATION"`, and declare '
                'it dead with `old 65d44cfa store owners retire "$LOCATION" ID`.'
            )
        if not self._store.is_remote and self._has_local_writers():
            raise ConversionError(_IN_USE)
        for status in import_module("journal._format.records").UNFINISHED:
            if job := self._first_job(status):
                options = shlex.join([f"--handler={job.handler}", "--reason=upgrade", "--", job.id])
                raise ConversionError(
                    f"Job {job.id!r} of {job.handler!r} is {status}, and nothing would run it after the conversion. "
                    "Run your old program until all its jobs have finished. To drop the rest of this one, cancel it "
                    f'with `old 65d44cfa cancel "$LOCATION" {options}`, and run your old program once more, so that '
                    "the job's cleanup runs."
                )

    def _has_local_writers(self) -> bool:
        path = Path(self._location, "owners.lock")
        if not path.exists():
            return False
        with path.open("rb") as file:
            return bool(import_module("journal._storage.lmdb.owners").has_others(file.fileno(), 0))

    def _first_job(self, status: str) -> Any:
        page = self._admin.jobs(status=status)
        while page.next and not page.jobs:  # A page can be empty without being the last.
            page = self._admin.jobs(status=status, after=page.next)
        return page.jobs[0] if page.jobs else None

    def header(self) -> Any:
        """Return the stored header."""
        if self._store.is_remote:
            return import_module("journal._storage.postgres.schema").read_identity(self._store.client)
        return self._store.header

    def records(self, after: int) -> list[OldRecord]:
        """Return a page of the log."""
        page = self._reads.checked(self._store.read_log(after, _PAGE_RECORDS))
        return [_old_record(row.position, row.record) for row in page]

    def rows(self, _head: int) -> Iterator[OldRow]:
        """Yield the data rows."""
        for table in import_module("journal._format.tables").DATA_TABLES:
            for row in self._reads.scan_all(self._store, table):
                self._reads.checked([row])
                yield OldRow(row.key, row.position, row.value)


def _all_records(reader: Format2 | WithJobs) -> Iterator[OldRecord]:
    after = 0
    while page := reader.records(after):
        yield from page
        after = page[-1].position


def write_dump(location: str, dump: Dump) -> None:
    """Check the journal, and dump it."""
    with journal.open(location, readonly=True) as j:
        reader = WithJobs(j, location) if hasattr(journal, "App") else Format2(j, location)
        head = int(j.head())
        reader.check()
        # The new journal gets a new hash chain, which would hide any damage from then on.
        for finding in j.verify():
            raise ConversionError(f"The journal is corrupt: {finding}. Repair or restore it with the old release.")
        header = reader.header()
        dump.write(OldHeader(header.journal_id, header.created_at, head), _all_records(reader), reader.rows(head))
        # We hold no lock. If a supervisor has restarted the old program meanwhile, the dump could lack an effect that
        # it has run, or have a cursor that is ahead of the log.
        reader.check()
        if j.head() != head:
            raise ConversionError("A process wrote to the journal while it was read. Stop it, and run this again.")


if __name__ == "__main__":
    try:
        write_dump(sys.argv[1], Dump(Path(sys.argv[2])))
    except (ConversionError, journal.JournalError, OSError) as error:
        sys.exit(str(error))
