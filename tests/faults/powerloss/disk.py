"""A model of the disk states that a power loss can leave.

Flushed data is durable. Each unflushed sector or change of file size may survive independently of the others. Directory
changes survive in order, as on a journaling file system.
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from tests.faults.powerloss.trace import DirectoryChange, Event, Flush, Mark, Resize, Write

SECTOR_BYTES: Final = 512
"""The unit of atomic writes."""
EXHAUSTIVE_WRITES_MAX: Final = 4
"""With up to this many pending writes, every subset is tried. With more, subsets are sampled."""
RANDOM_SUBSETS: Final = 6
TORN_WRITES: Final = 4


class _Pending:
    """A write or resize that may not be durable yet."""

    __slots__ = ("change", "has_ended", "is_durable", "number")

    def __init__(self, change: Write | Resize, number: int) -> None:
        self.change = change
        self.number = number
        self.has_ended = False
        self.is_durable = False


class _File:
    """The durable content of a file and the pending changes to it, in order."""

    def __init__(self) -> None:
        self.content = bytearray()
        self.backlog: list[_Pending] = []

    def apply_durable(self) -> None:
        while self.backlog and self.backlog[0].is_durable:
            _apply(self.content, self.backlog.pop(0).change)


class Image(msgspec.Struct, frozen=True):
    """The directories and files on the disk after one power loss."""

    files: dict[str, bytes]
    directories: tuple[str, ...]

    def write(self, root: str, destination: str) -> None:
        """Create the files under the empty directory `destination` instead of the traced `root`."""
        for path in self.directories:
            Path(path.replace(root, destination, 1)).mkdir()
        for path, content in self.files.items():
            Path(path.replace(root, destination, 1)).write_bytes(content)


class Disk:
    """The state of a directory tree while a trace is replayed."""

    def __init__(self) -> None:
        self._names: dict[str, _File | None] = {}
        """The paths that the process sees. Directories map to `None`."""
        self._durable_names: dict[str, _File | None] = {}
        self._new_names: list[tuple[DirectoryChange, _File | None]] = []
        self._flushes: dict[int, list[_Pending]] = {}
        """For each flush in progress, the writes that completed before it began. It covers only those."""

    def apply(self, event: Event) -> None:
        action = event.action
        if isinstance(action, Mark):
            return
        if isinstance(action, Flush):
            self._flush(action.path, event)
        elif isinstance(action, DirectoryChange):
            if not event.has_ended:
                self._name(action)
        else:
            file = self._names[action.path]
            assert file is not None, f"{action.path} is a directory"
            if not event.has_ended:
                file.backlog.append(_Pending(action, event.number))
                return
            pending = next(
                pending for pending in file.backlog if pending.number == event.number and pending.change is action
            )
            pending.has_ended = True
            pending.is_durable = isinstance(action, Write) and action.is_synced
            file.apply_durable()

    def is_barrier(self, event: Event) -> bool:
        """Return whether the event makes data durable, so that images must be taken before it."""
        action = event.action
        return event.has_ended and (isinstance(action, Flush) or (isinstance(action, Write) and action.is_synced))

    def images(self, rng: random.Random) -> Iterator[Image]:
        """Yield images that a power loss could leave now."""
        for count in range(len(self._new_names) + 1):
            names = dict(self._durable_names)
            for name, file in self._new_names[:count]:
                _rename(names, name, file)
            files = {path: file for path, file in names.items() if file is not None}
            directories = tuple(sorted(path for path, file in names.items() if file is None))
            is_last = count == len(self._new_names)
            backlog = [(file, pending) for file in files.values() for pending in file.backlog if not pending.is_durable]
            for masks in _combinations(backlog, rng) if is_last else ({},):
                contents = {path: _content(file, masks) for path, file in files.items()}
                yield Image(contents, directories)

    def _name(self, name: DirectoryChange) -> None:
        if not name.source and name.target in self._names:
            return  # An existing file was reopened.
        file = self._names[name.source] if name.source else None if name.is_directory else _File()
        self._new_names.append((name, file))
        _rename(self._names, name, file)

    def _flush(self, path: str, event: Event) -> None:
        file = self._names.get(path)
        if file is None:
            if event.has_ended:
                for name, named in self._new_names:
                    _rename(self._durable_names, name, named)
                self._new_names.clear()
        elif not event.has_ended:
            self._flushes[event.number] = [pending for pending in file.backlog if pending.has_ended]
        else:
            for pending in self._flushes.pop(event.number):
                pending.is_durable = True
            file.apply_durable()


SectorMasks = dict[_Pending, int]
"""A bit mask of the surviving sectors of each change. -1 means all sectors."""


def _combinations(backlog: list[tuple[_File, _Pending]], rng: random.Random) -> Iterator[SectorMasks]:
    changes = [pending for _, pending in backlog]
    if len(changes) <= EXHAUSTIVE_WRITES_MAX:
        subsets = itertools.chain.from_iterable(
            itertools.combinations(changes, count) for count in range(len(changes) + 1)
        )
        yield from (dict.fromkeys(subset, -1) for subset in subsets)
    else:
        yield from (dict.fromkeys(changes[:count], -1) for count in range(len(changes) + 1))
        for _ in range(RANDOM_SUBSETS):
            share = rng.random()
            yield {pending: -1 for pending in changes if rng.random() < share}
    torn = [pending for pending in changes if isinstance(pending.change, Write) and len(_sectors(pending.change)) > 1]
    for _ in range(TORN_WRITES if torn else 0):
        pending = rng.choice(torn)
        assert isinstance(pending.change, Write)
        sectors = len(_sectors(pending.change))
        others = {other: -1 for other in changes if other is not pending and rng.random() < rng.random()}
        yield others | {pending: rng.getrandbits(sectors)}


def _content(file: _File, masks: SectorMasks) -> bytes:
    content = bytearray(file.content)
    for pending in file.backlog:
        mask = -1 if pending.is_durable else masks.get(pending, 0)
        if mask == -1 or isinstance(pending.change, Resize):
            if mask:
                _apply(content, pending.change)
            continue
        offset, data = pending.change.offset, pending.change.data
        for index, sector in enumerate(_sectors(pending.change)):
            if mask >> index & 1:
                start = max(sector, offset)
                _put(content, start, data[start - offset : sector + SECTOR_BYTES - offset])
    return bytes(content)


def _sectors(write: Write) -> range:
    """Return the offset of each sector that a write touches."""
    return range(write.offset - write.offset % SECTOR_BYTES, write.offset + len(write.data), SECTOR_BYTES)


def _apply(content: bytearray, change: Write | Resize) -> None:
    if isinstance(change, Write):
        _put(content, change.offset, change.data)
        return
    if change.is_exact:
        del content[change.size :]
    _put(content, change.size, b"")


def _put(content: bytearray, offset: int, data: bytes) -> None:
    if len(content) < offset:
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


def _rename(names: dict[str, _File | None], name: DirectoryChange, file: _File | None) -> None:
    if name.source:
        names.pop(name.source, None)
    if name.target:
        names[name.target] = file
    if name.source and name.target:
        for child in [path for path in names if path.startswith(f"{name.source}/")]:
            names[child.replace(name.source, name.target, 1)] = names.pop(child)
