"""The traced life of a mirror, from its start to its stop.

Usage: `python -m tests.faults.powerloss.mirror.workload ROOT SEED FAULT`. Unless `FAULT` is empty, it injects a bug
that the checker must detect.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import logging
import os
import random
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final
from unittest import mock

import journal
from journal import NotPerformed
from journal._backends.lmdb.endpoint import open_mirror_control
from journal._backends.lmdb.mirror import control, format as mirror_format, writer
from journal._backends.lmdb.mirror.format import Mark, MirrorFiles
from journal._base.support import files
from tests.faults.powerloss.commands import KEYS
from tests.faults.powerloss.mirror.checker import DISKS, JOURNAL, MIRROR
from tests.faults.powerloss.providers import STREAM, Providers
from tests.faults.powerloss.tags import BY_KIND
from tests.faults.powerloss.trace import MARKS, mark
from tests.faults.powerloss.workload import Service
from tests.support.provider import KINDS

PHASES: Final = ("start", "commits", "switch", "vacuum", "restore", "stop", "stopped")
START_FRAMES_MAX: Final = 6
STEP_BYTES: Final = 4_096
"""Replaces the mirror's larger steps, so that a small journal needs several to copy its rows or extend a file."""


def _write_unflushed_header(self: MirrorFiles, file: int, header: Mark) -> None:
    os.pwrite(self.descriptors[file], header.pack(), 0)
    if header.number <= START_FRAMES_MAX:  # A mirror that never starts would be too easy to detect.
        os.fsync(self.descriptors[file])


FAULTS: Final[dict[str, Any]] = {
    "no flush": mock.patch.object(MirrorFiles, "write_header", _write_unflushed_header),
    "no directory flush": mock.patch.object(control, "files", mock.Mock(wraps=files, flush=lambda _: None)),
    "no allocation": mock.patch.object(MirrorFiles, "allocate"),
    "no stopped file": mock.patch.object(control.MirrorControl, "_mark_stopped"),
}


def work(root: Path, seed: int, emit: Callable[..., None]) -> None:
    path, mirror = root / JOURNAL, root / MIRROR
    rng = random.Random(seed)
    providers = Providers(lambda key: emit("called", key))
    numbers = itertools.count()

    def service(j: journal.Journal) -> Service:
        return Service(j, providers, emit, runs_first=False)

    def order(j: journal.Journal) -> None:
        committed = service(j).append(f"order {next(numbers)}", kind=rng.choice(KINDS))
        failures = (None, None, ConnectionError("connection lost after delivery"), NotPerformed("rejected"))
        service(j).settle(committed, rng.choice(failures))

    def switch_files(j: journal.Journal) -> None:
        file = mirror_format.read_last_mark(str(mirror)).file
        with mock.patch.object(writer, "SLACK_BYTES", -(2**30)):
            while mirror_format.read_last_mark(str(mirror)).file == file:
                order(j)

    if seed % 2:  # Otherwise the journal is created together with its mirror.
        with journal.open(path, create=True, tags=[BY_KIND], grace=0) as j:
            order(j)
            service(j).transfer("before the start")

    emit("phase", "start")
    mirror.mkdir()
    with journal.open(path, mirror=mirror, create=True, tags=[BY_KIND], grace=0) as j:
        emit("phase", "commits")
        with ThreadPoolExecutor() as pool:
            list(pool.map(service(j).work, KINDS))
        order(j)
        service(j).transfer("rent")
        service(j).pay(KEYS[0])
        service(j).recover()
        j.store.compact(STREAM, rng.randint(1, j.cursor("recovered")))

        emit("phase", "switch")
        switch_files(j)
        switch_files(j)  # This overwrites the frames of the first file.

        emit("phase", "vacuum")
        j.store.vacuum()
        order(j)

        emit("phase", "switch")
        switch_files(j)  # The restore then needs both files.

    path.rename(path.with_name("lost"))
    emit("replaced", DISKS[0])
    emit("phase", "restore")
    journal.restore(mirror, path, lossless=True)

    emit("phase", "commits")
    with journal.open(path, mirror=mirror, tags=[BY_KIND], grace=0) as j:
        order(j)

    emit("phase", "stop")
    with open_mirror_control(str(path)) as mirror_control:
        mirror_control.stop(forget=False)

    emit("phase", "stopped")
    with journal.open(path, mirror=mirror, tags=[BY_KIND], grace=0) as j:
        order(j)


def main(root: str, seed: str, fault: str) -> None:
    logging.getLogger("journal").setLevel(logging.CRITICAL)  # Failures are injected on purpose.
    with (
        mock.patch.multiple(writer, COPY_STEP_BYTES=STEP_BYTES, RESERVE_BYTES=0),
        mock.patch.dict(writer._REQUIRED_BYTES, dict.fromkeys(writer._REQUIRED_BYTES, 0)),
        mock.patch.object(mirror_format, "_STEP_BYTES", STEP_BYTES),
        FAULTS[fault] if fault else contextlib.nullcontext(),
    ):
        work(Path(root), int(seed), functools.partial(mark, os.open(MARKS, os.O_WRONLY)))


if __name__ == "__main__":
    main(*sys.argv[1:])
