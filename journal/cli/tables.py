"""Tables that fit a terminal without splitting an ID.

If a table is too wide, its widest columns become labelled lines under each row. A value that is wider than the
window is left for the terminal to wrap, because a newline inside it would be copied too.
"""

from __future__ import annotations

import re
import shutil
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from rich.cells import cell_len
from rich.console import Console
from rich.text import Text

from journal._base.support.escaping import escape

Row = dict[str, object]
"""The cells of a row by their column names. Only `Prose`, `Excerpt` and `ListCell` are ever split."""

_GAP: Final = "  "
INDENT: Final = "  "
_PADDING_MAX: Final = 200
"""A cell that is wider does not widen its column in a pipe, or one huge value would multiply the output."""
_EXCERPT_LINES_MAX: Final = 3
"""Enough for a typical error of an HTTP client."""
_WORD: Final = re.compile(r"(?:`[^`]*`|\S)+ *")
"""A command in backticks counts as one word, so that it can be copied."""


class Prose(str):
    """A cell that may continue on the next line after any word."""

    __slots__ = ()


class Excerpt(str):
    """A cell of which a terminal shows only the first few lines."""

    __slots__ = ()


@dataclass(frozen=True)
class ListCell:
    """A cell that lists values such as IDs. It may continue on the next line after any value."""

    values: list[str]

    def __str__(self) -> str:
        """Join the values."""
        return _GAP.join(self.values)


def print_table(rows: Sequence[Row], *, has_header: bool = True) -> None:
    """Print a table that fits the terminal. A pipe or file gets every column, and one line for each row."""
    if not rows:
        return
    header: Row = {name: name if has_header else "" for name in rows[0]}
    sizes = {name: [cell_len(_text(row[name])) for row in (header, *rows)] for name in header}
    if not sys.stdout.isatty():
        widths = {name: max(size for size in sizes[name] if size <= _PADDING_MAX) for name in header}
        for row in [header, *rows] if has_header else rows:
            print(_align(row, widths))
        return
    widths = {name: max(sizes[name]) for name in header if any(_text(row[name]) for row in rows)}
    window = shutil.get_terminal_size().columns
    if has_header:
        _print_with_header(header, rows, widths, window)
    else:
        _print_without_header(rows, widths, window)


def _print_with_header(header: Row, rows: Sequence[Row], widths: dict[str, int], window: int) -> None:
    kept = dict(widths)
    while kept and sum(kept.values()) + len(_GAP) * (len(kept) - 1) > window:
        widest = max(kept, key=lambda name: kept[name])
        del kept[widest]
    moved = [name for name in widths if name not in kept]
    Console().print(Text(_align(header, kept), style="dim"), soft_wrap=True)
    for number, row in enumerate(rows):
        if moved and number:
            print()
        print(_align(row, kept))
        for name in moved:
            for line in _labelled_lines(name, row[name], window - len(INDENT)):
                print(INDENT + line)


def _print_without_header(rows: Sequence[Row], widths: dict[str, int], window: int) -> None:
    """Wrap the last cell within its column if it fits there, and otherwise print it under its row."""
    *names, last = widths
    leading = {name: widths[name] for name in names}
    start = sum(width + len(_GAP) for width in leading.values())
    for row in rows:
        lines = _split(row[last], window - start)
        if lines and start + max(map(cell_len, lines)) <= window:
            print(_align(row | {last: lines[0]}, widths))
            for line in lines[1:]:
                print(" " * start + line)
        else:
            print(_align(row, leading))
            for line in _split(row[last], window - len(INDENT)):
                print(INDENT + line)


def _text(cell: object) -> str:
    return "" if cell is None else escape(str(cell))


def _align(row: Row, widths: dict[str, int]) -> str:
    cells = []
    for name, width in widths.items():
        text = _text(row[name])
        cells.append(text + " " * (width - cell_len(text)))
    return _GAP.join(cells).rstrip()


def _labelled_lines(name: str, cell: object, width: int) -> Iterator[str]:
    label = f"{name}: "
    room = max(width - len(label), 1)
    for number, line in enumerate(_split(cell, room)):
        fits_only_alone = room < cell_len(line) <= width
        if number:
            yield " " * len(label) + line
        elif fits_only_alone:
            yield label.rstrip()
            yield line
        else:
            yield label + line


def _split(cell: object, width: int) -> list[str]:
    text = _text(cell)
    if not text:
        return []
    if isinstance(cell, Prose):
        return wrap(text, width)
    if isinstance(cell, Excerpt):
        return _shorten(text, width)
    if isinstance(cell, ListCell):
        pieces: list[str] = []
        for value in cell.values:
            if pieces:
                pieces[-1] += _GAP
            pieces += _WORD.findall(escape(value)) if isinstance(value, Prose) else [escape(value)]
        return _fill(pieces, width)
    return [text]


def wrap(text: str, width: int) -> list[str]:
    """Break a text into lines between its words."""
    return _fill(_WORD.findall(text), width)


def _fill(pieces: list[str], width: int) -> list[str]:
    """Fill lines with whole pieces. Unlike `textwrap`, count a wide character as two columns."""
    lines = [""]
    for piece in pieces:
        if lines[-1] and cell_len(lines[-1] + piece.rstrip()) > width:
            lines.append("")
        lines[-1] += piece
    return [line.rstrip() for line in lines]


def _shorten(text: str, width: int) -> list[str]:
    lines = Text(text).wrap(Console(), width, overflow="fold")
    shown = lines[:_EXCERPT_LINES_MAX]
    if len(lines) > len(shown):
        shown[-1].append("…")
        shown[-1].truncate(width, overflow="ellipsis")
    return [line.plain.rstrip() for line in shown]
