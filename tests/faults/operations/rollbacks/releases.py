"""Starts processes that import an earlier release, together with the current tests."""

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.faults.operations.rollbacks.remote import find_library
from tests.support.processes import ForkServer, Processes
from tests.support.rc6 import PACKAGES, ROOT, extract_rc6


@contextlib.contextmanager
def rc6_processes(source: Path | None = None) -> Iterator[Processes]:
    """Provide a fork server for 1.0.0rc6, whose packages come from the directory `source` or from Git."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        (directory / "tests").symlink_to(ROOT / "tests")
        if source is None:
            extract_rc6(directory)
        else:
            for package in PACKAGES:
                (directory / package).symlink_to(source.resolve() / package)
        with ForkServer(directory) as processes:
            assert processes.run(find_library) == directory / "journal"
            yield processes
