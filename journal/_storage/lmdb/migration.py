"""Migrates a journal directory to the current format by replacing its data file, as `rebuild` does."""

from __future__ import annotations

import contextlib
import errno
from functools import partial

from journal._format.records import FORMAT_VERSION
from journal._storage.lmdb import paths, vacuum
from journal._storage.lmdb.format import decode_header
from journal._storage.lmdb.store import LmdbStore
from journal._storage.transfer import Progress
from journal._support.sizes import OLDEST_FORMAT_VERSION


def migrate(directory: str, progress: Progress) -> int:
    """Migrate a journal unless it has the current format. Return the format that it had."""
    if not paths.has_journal(directory):
        raise FileNotFoundError(errno.ENOENT, "no journal found", directory)
    with contextlib.closing(_MigratingStore(directory)) as store:
        return store.migrate(progress)


class _MigratingStore(LmdbStore):
    oldest_format = OLDEST_FORMAT_VERSION

    def migrate(self, progress: Progress) -> int:
        found = decode_header(self.location, self._header, self.oldest_format).format_version
        if found < FORMAT_VERSION:
            with progress("converting the log", self.head()) as on_progress:
                self._replace(partial(vacuum.migrate_rows, self.location, on_progress=on_progress))
        return found
