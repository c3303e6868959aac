"""Record the file operations of a process with strace, and parse the log.

Each call produces a start event and an end event, with the events of other threads possibly in between. `mark` inserts
an application event into the log.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

CALLS: Final = (
    "openat,lseek,write,pwrite64,writev,pwritev,pwritev2,fsync,fdatasync,sync_file_range,msync,ftruncate,truncate,"
    "fallocate,rename,renameat,renameat2,unlink,unlinkat,mkdir,mkdirat,link,linkat,copy_file_range,sendfile"
)
MARKS: Final = "/dev/null"
"""Marks are written here, so that they appear only in the strace log."""
STRING_BYTES_MAX: Final = 1 << 24

_CALL: Final = re.compile(r"(\w+)\((.*)\) += -?\d")
_OPEN: Final = re.compile("openat")
_RESULT: Final = re.compile(r"\) += (-?\d+)")
_RESUMED: Final = re.compile(r"<\.\.\. \w+ resumed>(.*)")
_DESCRIPTOR: Final = re.compile(r"(\d+)<((?:\\x[0-9a-f]{2})*)>")
_STRING: Final = re.compile(r'"((?:\\x[0-9a-f]{2})*)"')
_UNNAMED: Final = re.compile(r"/#\d+$")
"""Matches files opened with `O_TMPFILE`. Only lock files are created this way, and they are modelled as empty."""
_UNFINISHED: Final = " <unfinished ...>"
_PENDING_RESULT: Final = (1 << 62) - 1
"""A placeholder result for a call that has not returned."""


class Write(msgspec.Struct, frozen=True):
    """A write. If `is_synced` (`O_DSYNC`), it is durable when the call returns."""

    path: str
    offset: int
    data: bytes
    is_synced: bool = False


class Resize(msgspec.Struct, frozen=True):
    """Extends a file to at least `size` bytes or, with `is_exact`, sets its size."""

    path: str
    size: int
    is_exact: bool = False


class Flush(msgspec.Struct, frozen=True):
    """Makes the earlier writes to a file, or the entries of a directory, durable."""

    path: str


class DirectoryChange(msgspec.Struct, frozen=True):
    """Creates (empty `source`), renames or removes (empty `target`) a directory entry."""

    source: str
    target: str
    is_directory: bool = False


class Mark(msgspec.Struct, frozen=True):
    """An application event recorded by `mark`."""

    fields: Any


Action = Write | Resize | Flush | DirectoryChange | Mark


class Event(msgspec.Struct, frozen=True):
    """The start or end of an action. Both have the same `number`."""

    number: int
    action: Action
    has_ended: bool


class UnknownCallError(Exception):
    """Raised if the trace has a call that the disk model does not support."""


def mark(descriptor: int, *fields: object) -> None:
    """Write an application event to the trace. `descriptor` must be open on `MARKS`."""
    os.write(descriptor, msgspec.json.encode(fields))


def record(command: Sequence[str], log: Path, *, calls: str = CALLS, inject: str = "") -> None:
    """Run a command under strace. `inject` is an strace fault injection expression."""
    subprocess.run(
        [
            "strace",
            "--follow-forks",
            "--seccomp-bpf",
            "--quiet=all",
            "--decode-fds=path",
            "--strings-in-hex=all",
            f"--string-limit={STRING_BYTES_MAX}",
            f"--trace={calls}",
            "--signal=none",
            *([f"--inject={inject}"] if inject else []),
            f"--output={log}",
            *command,
        ],
        check=True,
    )


def read_events(log: Path, root: Path) -> Iterator[Event]:
    """Yield the marks and the events for files under `root`, in order."""
    with log.open(encoding="ascii") as lines:
        yield from _Reader(os.fspath(root)).read(lines)


class _Reader:
    def __init__(self, root: str) -> None:
        self._root = root
        self._offsets: dict[int, int] = {}
        self._synced: set[int] = set()

    def read(self, lines: Iterable[str]) -> Iterator[Event]:
        in_progress: dict[str, tuple[int, str, list[Action]]] = {}  # Keyed by thread ID.
        for number, line in enumerate(lines):
            process, _, text = line.rstrip("\n").partition(" ")
            text = text.lstrip()
            resumed = _RESUMED.match(text)
            if resumed is not None:
                begun, beginning, actions = in_progress.pop(process)
                whole = beginning + resumed[1]
                if _OPEN.match(whole):
                    # The descriptor is known only when the call returns.
                    yield from _start_and_end(begun, self._actions(whole))
                elif actions and _result(whole) < 0:
                    raise UnknownCallError(f"an interleaved call failed: {whole[:200]}")
                else:
                    yield from (Event(begun, action, has_ended=True) for action in actions)
            elif text.endswith(_UNFINISHED):
                beginning = text.removesuffix(_UNFINISHED)
                # Assume that the unfinished call will succeed.
                actions = [] if _OPEN.match(beginning) else self._actions(f"{beginning}) = {_PENDING_RESULT}")
                in_progress[process] = number, beginning, actions
                yield from (Event(number, action, has_ended=False) for action in actions)
            else:
                yield from _start_and_end(number, self._actions(text))

    def _actions(self, text: str) -> list[Action]:
        """Return the actions of one call. Failed calls and files outside the root have none."""
        call = _CALL.match(text)
        if call is None:
            raise UnknownCallError(text[:200])
        name, arguments, result = call[1], call[2], _result(text)
        if result < 0:
            return []
        if name == "openat":
            return self._open(arguments, result)
        if name in ("rename", "unlink", "mkdir"):
            paths = [_text(found[1]) for found in _STRING.finditer(arguments)]
            if not any(self._is_below(path) for path in paths):
                return []
            if name == "mkdir":
                return [DirectoryChange("", paths[0], is_directory=True)]
            return [DirectoryChange(paths[0], paths[1] if name == "rename" else "")]
        described = _DESCRIPTOR.match(arguments)
        if described is None:
            raise UnknownCallError(text[:200])
        descriptor, path = int(described[1]), _text(described[2])
        if path == MARKS and name == "write":
            return [Mark(msgspec.json.decode(_strings(arguments)[0]))]
        if not self._is_below(path):
            return []
        if _UNNAMED.search(path):
            return [DirectoryChange("", _strings(arguments)[1].decode())] if name == "linkat" else []
        return self._change(name, arguments, result, descriptor, path)

    def _change(self, name: str, arguments: str, result: int, descriptor: int, path: str) -> list[Action]:
        numbers = [int(number) for number in re.findall(r", (\d+)", arguments)]
        if name == "lseek":
            self._offsets[descriptor] = numbers[0]
            return []
        if name in ("fsync", "fdatasync"):
            return [Flush(path)]
        if name == "ftruncate":
            return [Resize(path, numbers[0], is_exact=True)]
        if name == "fallocate":
            return [Resize(path, numbers[1] + numbers[2])]
        if name not in ("write", "writev", "pwrite64", "pwritev"):
            raise UnknownCallError(f"{name} of {path}")
        data = b"".join(_strings(arguments))
        written = len(data) if result == _PENDING_RESULT else result
        has_offset = name.startswith("p")
        offset = numbers[-1] if has_offset else self._offsets.get(descriptor, 0)
        if not has_offset:
            self._offsets[descriptor] = offset + written
        return [Write(path, offset, data[:written], descriptor in self._synced)]

    def _is_below(self, path: str) -> bool:
        return path == self._root or path.startswith(f"{self._root}/")

    def _open(self, arguments: str, descriptor: int) -> list[Action]:
        path = _text(_STRING.search(arguments)[1])
        self._offsets.pop(descriptor, None)
        self._synced.discard(descriptor)
        if "O_DSYNC" in arguments or "O_SYNC" in arguments:
            self._synced.add(descriptor)
        if not self._is_below(path) or "O_CREAT" not in arguments:
            return []
        return [DirectoryChange("", path)]


def _start_and_end(number: int, actions: Iterable[Action]) -> Iterator[Event]:
    for action in actions:
        yield Event(number, action, has_ended=False)
        yield Event(number, action, has_ended=True)


def _result(text: str) -> int:
    return int(_RESULT.findall(text)[-1])


def _strings(arguments: str) -> list[bytes]:
    return [bytes.fromhex(found[1].replace("\\x", "")) for found in _STRING.finditer(arguments)]


def _text(escaped: str) -> str:
    return bytes.fromhex(escaped.replace("\\x", "")).decode()
