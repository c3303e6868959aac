"""Opening the journal that a command works on."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

import journal
from journal import Journal
from journal._backends.lmdb.paths import has_journal
from journal.cli.exits import fail, handle_errors
from journal.cli.loggers import open_logger, quiet_logger


@contextlib.contextmanager
def open_journal(
    path: Path | str, *, readonly: bool = True, log: Path | None = None, output: TextIO | None = None
) -> Iterator[Journal]:
    """Open an existing journal with the logger from `open_logger`, and apply `handle_errors` to the block."""
    with open_logger(log, output, readonly=readonly) as logger, handle_errors():
        require_journal(path)
        with journal.open(path, readonly=readonly, logger=logger or quiet_logger(), _waits_for_server=False) as j:
            yield j


def require_journal(path: Path | str) -> None:
    """Exit with an error if `path` is a missing or empty directory."""
    if isinstance(path, Path) and not has_journal(str(path)):
        fail(f"no journal found at {path}. Pass the directory that your service opens.")
