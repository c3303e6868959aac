"""The two files of a mirror, which `docs/internals/format.md` describes.

A file is a header followed by *frames*. A frame is a `Mark` and the rows that one commit has changed. The header
repeats the mark of the file's last frame, so that a truncated file cannot pass for a shorter one.

The files may come from an untrusted archive, so every length is checked before it is used.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
import time
from collections.abc import Iterator
from typing import Annotated, Final, NamedTuple, Self
from zlib import crc32

import msgspec

from journal._backends.lmdb import locking
from journal._backends.lmdb.format import DECODE_ERRORS, POSITION_MAX, is_valid, with_checksum
from journal._base.codec.text import format_second
from journal._base.format import packing
from journal._base.support import files
from journal._base.support.times import to_datetime
from journal.errors import CorruptRecordError, JournalBusyError

FILE_NAMES: Final = ("mirror.0", "mirror.1")
STOPPED_FILE: Final = "mirror.stopped"
"""An empty file, which shows that the journal has continued without this mirror."""
HEADER_BYTES: Final = 4_096
"""The header has a block of its own, so that rewriting it cannot damage a frame."""
FRAME_BYTES_MAX: Final = 1 << 30
"""A frame is read into memory as a whole."""
_STEP_BYTES: Final = 256 * 1024
"""How far a file is extended in advance, so that few commits need a second flush."""

_MAGIC: Final = b"effect-journal mirror 1"
_MARK: Final = struct.Struct(">Q8sq??QQI")
MARK_BYTES: Final = _MARK.size + 4

Changes = dict[bytes, bytes]
"""Stored values by key. An empty value deletes its row."""
_Key = Annotated[bytes, msgspec.Meta(min_length=1, max_length=511)]  # LMDB's limits
_decode_changes: Final = msgspec.msgpack.Decoder(dict[_Key, bytes]).decode


class MirrorFullError(OSError):
    """Raised when the mirror's disk has no space for a frame."""


class Mark(NamedTuple):
    """Describes a frame. Marks sort in the order of their commits.

    Attributes:
        number: The number of commits since the mirror was started.
        timeline: A random ID, which changes when a mirror is started or taken over by a restore.
        at: The time of the commit, in nanoseconds since the Unix epoch.
        file: The index of the frame's file in `FILE_NAMES`.
        has_base: Whether the earlier frames of that file contain every row of the journal.
        start: The offset of the frame.
        end: The offset after the frame.
        checksum: The CRC-32 of the encoded changes.
    """

    number: int
    timeline: bytes
    at: int
    file: int = 0
    has_base: bool = False
    start: int = HEADER_BYTES
    end: int = HEADER_BYTES
    checksum: int = 0

    @classmethod
    def unpack(cls, data: bytes) -> Mark:
        """Decode the stored form. Raise `CorruptRecordError` if it is invalid."""
        if len(data) == MARK_BYTES and is_valid(_MAGIC, data):
            mark = cls._make(_MARK.unpack_from(data))
            if mark.number <= POSITION_MAX and HEADER_BYTES <= mark.start <= mark.end <= mark.start + FRAME_BYTES_MAX:
                return mark
        raise corrupt("a header is invalid")

    def pack(self) -> bytes:
        """Return the stored form."""
        return with_checksum(_MAGIC, _MARK.pack(*self))

    @property
    def time(self) -> str:
        """The time of the commit, for a message."""
        return f"{format_second(to_datetime(self.at))} UTC"


class Frame(NamedTuple):
    """A mark and the encoded changes that it describes."""

    mark: Mark
    body: bytes

    @classmethod
    def after(cls, last: Mark, changes: Changes, *, has_base: bool, switches: bool = False) -> Frame:
        """Return the frame that follows `last`. If it `switches`, it is the first one of the other file."""
        body = packing.encode(changes)
        file = 1 - last.file if switches else last.file
        start = HEADER_BYTES if switches else last.end
        end = start + MARK_BYTES + len(body)
        return cls(Mark(last.number + 1, last.timeline, time.time_ns(), file, has_base, start, end, crc32(body)), body)

    def changes(self) -> Changes:
        """Decode the changes."""
        try:
            return _decode_changes(self.body)
        except DECODE_ERRORS as error:
            raise corrupt(f"commit {self.mark.number} cannot be decoded") from error


class MirrorFiles:
    """The open files of a mirror. Leaving a `with` block closes them."""

    def __init__(self, directory: str, *, writable: bool = False) -> None:
        self.directory = directory
        self.descriptors: list[int] = []
        self._flushed_bytes = [0, 0]  # the size of each file that is known to be durable
        try:
            for name in FILE_NAMES:
                path = os.path.join(directory, name)
                if not os.path.lexists(path) and has_mirror(directory):
                    raise corrupt(f"{name} is missing")
                if not stat.S_ISREG(os.lstat(path).st_mode):
                    raise corrupt(f"{name} is not a regular file")
                self.descriptors.append(files.open_file(path, os.O_RDWR if writable else os.O_RDONLY))
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the files, which releases their lock."""
        while self.descriptors:
            os.close(self.descriptors.pop())

    def lock(self, journal: str, group: bytes | None = None) -> None:
        """Lock the files for the journal at a path, together with other processes of the same `group` or alone."""
        number = int.from_bytes(group or os.urandom(8))
        # NFS rejects the writes of a host that was cut off, but only to a file on which that host has lost a lock.
        if not all(locking.lock_for_group(descriptor, number) for descriptor in self.descriptors):
            reason = f"another process is using the mirror {self.directory!r}"
            advice = "stop that process first, unless this journal is a copy, which must not use the mirror"
            raise JournalBusyError(journal, None, reason, advice)

    def read_headers(self) -> list[Mark]:
        """Return the marks in the two headers, with the later one last."""
        marks = []
        for descriptor in self.descriptors:
            try:
                marks.append(_read_mark(descriptor, 0))
            except CorruptRecordError:
                # This may be a torn read: if a writer was replacing the header, we saw parts of both versions. Read it
                # again before reporting a healthy mirror as corrupt.
                marks.append(_read_mark(descriptor, 0))
        older, last = sorted(marks)
        if marks[last.file] != last:
            raise corrupt("the names of the two files are swapped")
        return [older, last]

    def check_size(self, mark: Mark) -> None:
        """Raise `CorruptRecordError` if a file ends before a frame does. `allocate` keeps a power cut from doing so."""
        if mark.number and self._size(mark.file) < mark.end:
            raise corrupt(f"{FILE_NAMES[mark.file]} is truncated")

    def read_frame(self, mark: Mark) -> Frame | None:
        """Return a frame, or `None` if it is torn or damaged."""
        self.check_size(mark)
        data = files.read_at(self.descriptors[mark.file], mark.end - mark.start, mark.start)
        body = data[MARK_BYTES:]
        is_whole = data.startswith(mark.pack()) and crc32(body) == mark.checksum
        return Frame(mark, body) if is_whole else None

    def replay(self, older: Mark, last: Mark) -> Iterator[Frame]:
        """Yield the frames that rebuild the journal from nothing, given the result of `read_headers`.

        A power cut can tear the last frame, which the journal has then not committed. Such a frame is left out.
        """
        if not (last.has_base or older.has_base):
            raise corrupt("the first copy of the journal was not finished")
        one, other = (files.read_at(descriptor, MARK_BYTES, HEADER_BYTES) for descriptor in self.descriptors)
        if older == last and one == other:  # A withdrawn switch also leaves equal headers, but not equal frames.
            raise corrupt("one file is a copy of the other")
        previous = None
        for header in [last] if last.has_base else [older, last]:
            for mark in self._read_marks(header):
                if previous and mark.number != previous.number + 1:
                    raise corrupt(f"commit {previous.number + 1} is missing")
                if frame := self.read_frame(mark):
                    yield frame
                elif mark != last:
                    raise corrupt(f"commit {mark.number} has a wrong checksum")
                previous = mark

    def _read_marks(self, header: Mark) -> Iterator[Mark]:
        """Yield the marks of one file. The last one is the header's, because its frame may be torn."""
        self.check_size(header)
        mark, offset = None, HEADER_BYTES
        while mark != header:
            mark = header
            if offset < header.start:
                mark = _read_mark(self.descriptors[header.file], offset)
            if (mark.file, mark.start) != (header.file, offset):
                raise corrupt(f"commit {mark.number} is in the wrong place")
            yield mark
            offset = mark.end

    def allocate(self, file: int, end: int) -> None:
        """Extend a file with zeros, durably, so that a write before `end` needs no space and changes no metadata."""
        if end <= self._flushed_bytes[file]:
            return
        descriptor = self.descriptors[file]
        size = self._size(file)
        try:
            if size < end:
                files.write_zeros(descriptor, size, end + _STEP_BYTES)
            # Flush even if the file was long enough. Another process may have extended it and died before its flush. A
            # power cut could then leave our header pointing past the end, and the mirror unusable.
            files.flush_data(descriptor)
        except OSError as error:
            if error.errno not in files.NO_SPACE:
                raise
            os.ftruncate(descriptor, size)
            raise MirrorFullError(errno.ENOSPC, "no space for the mirror", self.directory) from error
        self._flushed_bytes[file] = self._size(file)

    def truncate(self, file: int, size: int) -> None:
        """Delete the end of a file, durably. No other process may have the journal open."""
        self._flushed_bytes[file] = 0
        os.ftruncate(self.descriptors[file], size)
        files.flush_data(self.descriptors[file])

    def write_frame(self, frame: Frame) -> None:
        """Write a frame to allocated space. It is not part of the mirror until `write_header` has stored its mark."""
        files.write_all(self.descriptors[frame.mark.file], frame.mark.pack() + frame.body, frame.mark.start)

    def write_header(self, file: int, mark: Mark) -> None:
        """Replace a file's header, and make the file durable."""
        files.write_all(self.descriptors[file], mark.pack(), 0)
        files.flush_data(self.descriptors[file])

    def _size(self, file: int) -> int:
        return os.lseek(self.descriptors[file], 0, os.SEEK_END)  # A `stat` would slow the next flush.


def _read_mark(descriptor: int, offset: int) -> Mark:
    return Mark.unpack(files.read_at(descriptor, MARK_BYTES, offset))


def has_mirror(directory: str) -> bool:
    """Return whether a directory has a mirror's file with more than a header, which an interrupted start leaves."""
    for name in FILE_NAMES:
        path = os.path.join(directory, name)
        if os.path.lexists(path) and os.lstat(path).st_size > MARK_BYTES:
            return True
    return False


def is_stopped(directory: str) -> bool:
    """Return whether a mirror is marked as stopped."""
    return os.path.lexists(os.path.join(directory, STOPPED_FILE))


def read_last_mark(directory: str) -> Mark:
    """Return the mark of a mirror's last frame."""
    with MirrorFiles(directory) as mirror:
        return mirror.read_headers()[-1]


def corrupt(problem: str) -> CorruptRecordError:
    """Return the error for a damaged mirror."""
    advice = "if the journal is intact, stop this mirror and start one in an empty directory. If not, restore a backup"
    return CorruptRecordError(None, f"in the mirror, {problem}", advice=advice)
