"""Reading the lines of a log file as the service wrote them, before a transport split or encoded them.

A transport that only adds a prefix or quotes the line needs no reader here, because `find_line` searches inside those.
"""

from __future__ import annotations

import codecs
import contextlib
import gzip
import re
import zlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import msgspec

_Lines = Iterator[tuple[int, bytes]]
"""Lines with their numbers in the file. Only a line that may be cut off lacks its line break."""

PROGRESS_STEP: Final = 1_000
"""Lines between updates of the progress bar, which cost about as much as reading a line."""
_LINE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Far more than the library writes in a line. A small compressed file could otherwise exhaust the memory."""

_CRI_PREFIX: Final = re.compile(rb"\d{4}-\d\d-\d\dT[\d:.+Z-]++ (?P<stream>stdout|stderr) (?P<tag>[PF])(?: |(?=\r?$))")
_DOCKER_PART_BYTES: Final = 16 * 1024
"""The length at which Docker splits a line."""


class _UnreadableError(Exception):
    """Raised with the problem and its fix. `read_file` adds the file's name."""


class _LongLineError(Exception):
    """Raised with the number of a line that exceeds `_LINE_BYTES_MAX`."""


class _LinePart(NamedTuple):
    """A piece of a container's output. The last part of a line ends with a line break."""

    stream: str
    text: bytes


class _DockerEntry(msgspec.Struct, frozen=True):
    log: str
    stream: Literal["stdout", "stderr"]


def read_file(path: Path, on_progress: Callable[[int], None]) -> Iterator[tuple[int, str]]:
    """Yield the numbered lines of a UTF-8 file, which is gzipped if its name ends with `.gz`.

    A split line has the number of its first part.

    Raises:
        ValueError: The file cannot be read, or a line is too long. This error can follow the last line.
    """
    lines = _stored_lines(path, on_progress)
    for undo_transport in _READERS:
        lines = undo_transport(lines)
    try:
        # Decode only after joining, because a container runtime can split a line in the middle of a character.
        for number, text in lines:
            yield number, _decode(number, text)
    except _LongLineError as error:
        raise ValueError(
            f"line {error} of {path} is longer than {_LINE_BYTES_MAX // 2**20} MiB. "
            "Shorten it, but keep any log events of the journal that it contains."
        ) from None
    except _UnreadableError as error:
        raise ValueError(f"cannot read {path}: {error}") from None
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise ValueError(
            f"cannot read {path} as gzip: {error}. Pass an intact copy. If it is plain text, remove .gz from its name."
        ) from error
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error}. Pass an intact copy or omit the file.") from error


def _stored_lines(path: Path, on_progress: Callable[[int], None]) -> _Lines:
    is_gzip = path.suffix.lower() == ".gz"
    with path.open("rb") as file, gzip.open(file) if is_gzip else file as source:
        if is_gzip and not file.peek(1):  # `gzip` would take this for an archive of an empty log.
            raise EOFError("the file is empty")
        read_line = partial(source.readline, _LINE_BYTES_MAX + 1)
        for number, text in enumerate(iter(read_line, b""), 1):
            _check_length(number, text)
            if number % PROGRESS_STEP == 0 and file.seekable():
                on_progress(file.tell())
            yield number, text.removeprefix(codecs.BOM_UTF8)


def _check_length(number: int, text: bytes | bytearray) -> None:
    line_break_bytes = 1 if text.endswith(b"\n") else 0
    if len(text) - line_break_bytes > _LINE_BYTES_MAX:
        raise _LongLineError(number)


def _decode(number: int, line: bytes) -> str:
    """Decode a line as strict UTF-8, so that the events in any other encoding or archive can't go unnoticed."""
    with contextlib.suppress(UnicodeDecodeError):
        text = line.decode()
        # Without a BOM, UTF-16 can be valid UTF-8. NULs alone prove nothing, because `copytruncate` leaves them too.
        if "\0" not in text or text.replace("\0", "").count("journal_id") == text.count("journal_id"):
            return text
    raise _UnreadableError(
        f"line {number} is not UTF-8 text. Convert the file to UTF-8, or repair the line if only that is damaged. "
        "If the file is compressed, unpack it, or end its name with .gz if it is gzipped."
    )


def _decode_journald(lines: _Lines) -> _Lines:
    """Undo `journalctl -o json`, which exports a message as an array of bytes if it has colour codes."""
    for number, text in lines:
        entry: Any = _decode_json(text, dict) if b'"MESSAGE"' in text else None
        match entry:
            case {"MESSAGE": None, "__CURSOR": _}:
                raise _UnreadableError(f"journalctl omitted the long message of line {number}; export it with --all")
            case {"MESSAGE": list(codes)} if _are_bytes(codes):
                entry["MESSAGE"] = bytes(codes).decode(errors="replace")
                yield number, msgspec.json.encode(entry) + b"\n"
            case _:
                yield number, text


def _are_bytes(codes: list[Any]) -> bool:
    return all(isinstance(code, int) and code in range(256) for code in codes)


def _cri_part(text: bytes) -> _LinePart | None:
    """Parse a line of containerd or CRI-O, which tag all parts but the last with `P`, and split even short lines."""
    prefix = _CRI_PREFIX.match(text)
    if prefix is None:
        return None
    content = text[prefix.end() :]
    if prefix["tag"] == b"P":
        content = content.rstrip(b"\r\n")
    return _LinePart(prefix["stream"].decode(), content)


def _docker_part(text: bytes) -> _LinePart | None:
    """Parse a line of Docker's `json-file` driver."""
    entry = _decode_json(text, _DockerEntry) if text.startswith(b'{"log":') else None
    if entry is None:
        return None
    content = entry.log.encode()
    if len(content) < _DOCKER_PART_BYTES:  # Log collectors use the same fields for whole lines without a line break.
        content = content.removesuffix(b"\n") + b"\n"
    return _LinePart(entry.stream, content)


def _join_parts(parse_part: Callable[[bytes], _LinePart | None], lines: _Lines) -> _Lines:
    """Join the parts of each stream. Those of standard output and standard error can alternate."""
    unfinished: dict[str, tuple[int, bytearray]] = {}
    for number, text in lines:
        part = parse_part(text)
        if part is None:
            yield number, text
            continue
        first_number, joined = unfinished.setdefault(part.stream, (number, bytearray()))
        joined.extend(part.text)
        _check_length(first_number, joined)
        if joined.endswith(b"\n"):
            del unfinished[part.stream]
            yield first_number, bytes(joined)
    for first_number, joined in unfinished.values():
        yield first_number, bytes(joined)


def _decode_json(text: bytes, shape: type) -> Any:
    """Return a line as an instance of `shape`, or `None` if it is anything else."""
    try:
        return msgspec.json.decode(text, type=shape)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


_READERS: Final[tuple[Callable[[_Lines], _Lines], ...]] = (
    partial(_join_parts, _cri_part),
    partial(_join_parts, _docker_part),
    _decode_journald,
)
"""Each reader undoes one transport, and passes other lines on unchanged."""
