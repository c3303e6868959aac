"""The subprocess of `pages.verify_directory`. It prints one line of JSON per finding."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable

import msgspec

from journal._backends import upgrade
from journal._backends.lmdb import locking, pages, paths, verify
from journal._backends.lmdb.environment import SharedEnvironment
from journal._backends.lmdb.format import decode_header
from journal._backends.lmdb.reader import Snapshot
from journal._base.support.sizes import MAP_BYTES_MIN, WAIT_TIMEOUT_SECONDS
from journal.errors import JournalBusyError, JournalError, UnsupportedFormatError
from journal.values import Finding


def main(directory: str) -> None:
    """Verify the pages and then the records. Print each finding at once, because LMDB may kill the process."""
    _print(pages.STARTED.encode())
    path = os.path.join(directory, paths.DATA_FILE)
    environment = SharedEnvironment(path, readonly=True, map_bytes=MAP_BYTES_MIN)
    try:
        pages.check_data_file(path)
        locking.retry_while_busy(environment.open, WAIT_TIMEOUT_SECONDS)
        _report(environment.run_readonly(lambda _: pages.check_pages(path)))
        decode_header(directory, environment.run_readonly(Snapshot.header))
        environment.run_readonly(upgrade.check_jobs, directory)
        environment.run_readonly(lambda snapshot: _report(verify.check_snapshot(snapshot)))
    except JournalBusyError as error:
        _print(msgspec.json.encode({"pid": error.pid, "reason": error.reason, "advice": error.advice}))
    except (JournalError, OSError) as error:
        if isinstance(error, UnsupportedFormatError) and _is_for_another_release(error):
            fields = {"found": error.found, "supported": error.supported, "advice": error.advice, "level": error.level}
            _print(msgspec.json.encode(fields))
        else:
            _report([Finding("file", None, str(error))])
    finally:
        environment.close()
    _print(pages.FINISHED.encode())


def _is_for_another_release(error: UnsupportedFormatError) -> bool:
    """Return whether an error is about an intact journal, as opposed to a damaged file."""
    return isinstance(error.found, int) or error.found == upgrade.WITH_JOBS


def _report(findings: Iterable[Finding]) -> None:
    for finding in findings:
        _print(msgspec.json.encode((finding.table, finding.position, finding.problem)))


def _print(line: bytes) -> None:
    os.write(sys.stdout.fileno(), line + b"\n")
