"""Damage or forge the files of a mirror, and try everything that reads them."""

from __future__ import annotations

import contextlib
import os
import resource
import shutil
import traceback
import warnings
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock
from zlib import crc32

import msgspec

import journal
from journal._backends.lmdb.format import CONTENT, with_checksum
from journal._backends.lmdb.mirror import writer
from journal._backends.lmdb.mirror.format import FILE_NAMES, HEADER_BYTES, MARK_BYTES, Mark
from journal._base.format.tables import MIRROR_KEY
from tests.faults.property.fuzz.pages import DATA_BYTES_MAX
from tests.support.cli import run
from tests.support.processes import receive_from_parent, send_to_parent

EVENTS: Final = [f"order {number} " * 20 for number in range(20)]
COMPLETE: Final = "has every event"
TORN: Final = "lacks the last event, with a warning"
REFUSED: Final = "refused"


def build_sample(root: Path) -> None:
    """Create a mirror of which a restore needs both files, its journal, and a copy that lacks the last commit."""
    sample = root / "live"
    (sample / "mirror").mkdir(parents=True)
    with journal.open(sample / "journal", mirror=sample / "mirror", create=True) as j:
        for event in EVENTS[:-2]:
            j.append("orders", event, op_id=event)
        with mock.patch.object(writer, "SLACK_BYTES", -(2**30)):
            j.append("orders", EVENTS[-2], op_id=EVENTS[-2])
        shutil.copytree(sample / "journal", sample / "behind")
        j.append("orders", EVENTS[-1], op_id=EVENTS[-1])
    last = _marks(sample / "mirror")[-1]
    assert (last.file, last.has_base) == (1, False)
    sample.rename(root / "sample")


def _marks(directory: Path) -> list[Mark]:
    """Return the mark of each frame of an intact sample."""
    marks = []
    for name in FILE_NAMES:
        data = (directory / name).read_bytes()
        offset = HEADER_BYTES
        while offset < Mark.unpack(data[:MARK_BYTES]).end:
            marks.append(Mark.unpack(data[offset : offset + MARK_BYTES]))
            offset = marks[-1].end
    return marks


class Files:
    """The ways to change a copy of the sample. Indexes of frames and offsets wrap around."""

    def __init__(self, directory: Path) -> None:
        self._paths = [directory / name for name in FILE_NAMES]
        self._marks = _marks(directory)

    def keep(self) -> None:
        pass

    def flip_header(self, file: int, bit: int) -> None:
        self._flip(file, bit // 8 % MARK_BYTES, bit % 8)

    def flip_frame(self, frame: int, bit: int) -> None:
        mark = self._mark(frame)
        self._flip(mark.file, mark.start + bit // 8 % (mark.end - mark.start), bit % 8)

    def truncate(self, file: int, size: int) -> None:
        os.truncate(self._paths[file], size)

    def truncate_before(self, frame: int) -> None:
        mark = self._mark(frame)
        self.truncate(mark.file, mark.start)

    def zero_from(self, frame: int) -> None:
        mark = self._mark(frame)
        self._write(mark.file, mark.start, bytes(2**16))

    def copy_frame(self, source: int, target: int) -> None:
        old, new = self._mark(source), self._mark(target)
        self._write(new.file, new.start, self._paths[old.file].read_bytes()[old.start : old.end])

    def swap(self) -> None:
        contents = [path.read_bytes() for path in self._paths]
        for path, content in zip(self._paths, reversed(contents), strict=True):
            path.write_bytes(content)

    def replace(self, file: int, kind: str) -> None:
        path, other = self._paths[file], self._paths[1 - file]
        moved = path.rename(path.parent.with_name("moved"))
        match kind:
            case "link":
                path.symlink_to(moved)
            case "loop":
                path.symlink_to(path)
            case "device":
                path.symlink_to("/dev/zero")
            case "fifo":
                os.mkfifo(path)
            case "directory":
                path.mkdir()
            case "other file":
                shutil.copy(other, path)
            case _:
                assert kind == "nothing"

    def forge_header(self, file: int, fields: dict[str, Any]) -> None:
        self._write(file, 0, self._header(file)._replace(**fields).pack())

    def forge_mark(self, frame: int, fields: dict[str, Any]) -> None:
        """Change a frame's mark, and the header if that repeats it."""
        mark = self._mark(frame)
        self._write(mark.file, mark.start, mark._replace(**fields).pack())
        if mark == self._header(mark.file):
            self.forge_header(mark.file, fields)

    def forge_length(self, size: int) -> None:
        """Extend the last frame with a hole, so that the file is as long as the mark claims."""
        last = self._marks[-1]
        self.truncate(last.file, last.start + size)
        self.forge_mark(-1, {"end": last.start + size})

    def forge_body(self, body: bytes) -> None:
        """Replace the content of the last frame."""
        last = self._marks[-1]
        self._write(last.file, last.start + MARK_BYTES, body)
        self.forge_mark(-1, {"end": last.start + MARK_BYTES + len(body), "checksum": crc32(body)})

    def forge_row(self, key: bytes, content: bytes | None) -> None:
        """Add a row with a valid checksum to the last frame. `None` deletes the row."""
        value = b"" if content is None else with_checksum(key, content)
        self.forge_body(msgspec.msgpack.encode(self._last_rows() | {key: value}))

    def forge_setting(self, index: int, value: object) -> None:
        fields = msgspec.msgpack.decode(self._last_rows()[MIRROR_KEY][CONTENT])
        fields[index % len(fields)] = value
        self.forge_row(MIRROR_KEY, bytes(8) + msgspec.msgpack.encode(fields))

    def _last_rows(self) -> dict[bytes, bytes]:
        last = self._marks[-1]
        body = self._paths[last.file].read_bytes()[last.start + MARK_BYTES : last.end]
        return msgspec.msgpack.decode(body, type=dict[bytes, bytes])

    def _mark(self, frame: int) -> Mark:
        return self._marks[frame % len(self._marks)]

    def _header(self, file: int) -> Mark:
        return max(mark for mark in self._marks if mark.file == file)

    def _flip(self, file: int, offset: int, bit: int) -> None:
        byte = self._paths[file].read_bytes()[offset]
        self._write(file, offset, bytes([byte ^ 1 << bit]))

    def _write(self, file: int, offset: int, data: bytes) -> None:
        with self._paths[file].open("r+b") as opened:
            opened.seek(offset)
            opened.write(data)


Change = tuple[Any, ...]
"""A method of `Files`, followed by its arguments."""


class Results(NamedTuple):
    """The results of both kinds of restore, and whether `journal store verify` accepted the mirror."""

    restore: str
    lossless: str
    is_verified: bool


def serve(root: Path) -> None:
    """Answer each change from the parent process with its results, or with a traceback."""
    resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
    build_sample(root)
    while isinstance(change := receive_from_parent(), tuple):
        try:
            send_to_parent(try_everything(root, change))
        except Exception:
            send_to_parent(traceback.format_exc())


def try_everything(root: Path, change: Change) -> Results:
    """Use a changed mirror in every way. An exception other than a `JournalError` propagates."""
    live = _prepare(root, change, "journal")
    _run("status", live / "journal")
    _write(live)
    assert _events(live / "journal")[: len(EVENTS)] == EVENTS

    # This journal applies the last frame when it opens.
    _write(_prepare(root, change, "behind"))
    _run("status", live / "journal")
    _run("store", "stop-mirror", live / "journal")

    _prepare(root, change, None)
    _write(live)
    is_verified = _run("store", "verify", live / "mirror") == 0
    _run("store", "restore", live / "mirror", live / "by command")
    results = Results(_restore(live, "copy", lossless=False), _restore(live, "journal", lossless=True), is_verified)
    _write(live)
    return results


def _prepare(root: Path, change: Change, journal_name: str | None) -> Path:
    live = root / "live"
    shutil.rmtree(live, ignore_errors=True)
    shutil.copytree(root / "sample/mirror", live / "mirror")
    if journal_name is not None:
        shutil.copytree(root / "sample" / journal_name, live / "journal")
    method, *arguments = change
    method(Files(live / "mirror"), *arguments)
    return live


def _run(*arguments: object) -> int:
    with warnings.catch_warnings(action="ignore", category=RuntimeWarning):
        result = run(*arguments)
    if isinstance(result.exception, Exception):
        raise result.exception
    return result.exit_code


def _write(live: Path) -> None:
    with contextlib.suppress(journal.JournalError), journal.open(live / "journal", mirror=live / "mirror") as j:
        j.append("later", 1, op_id="later")


def _restore(live: Path, name: str, *, lossless: bool) -> str:
    with warnings.catch_warnings(record=True, action="always", category=RuntimeWarning) as warned:
        try:
            journal.restore(live / "mirror", live / name, lossless=lossless)
        except journal.JournalError:
            assert not (live / name).exists()
            return REFUSED
    events = _events(live / name)
    if events == EVENTS:
        return COMPLETE
    if events == EVENTS[:-1] and warned:
        return TORN
    return f"has {len(events)} events"


def _events(path: Path) -> list[str]:
    with journal.open(path, readonly=True) as j:
        assert list(j.store.verify()) == []
        return [event.data for event in j.read("orders")]
