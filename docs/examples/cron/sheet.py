"""Reads a CSV file that a person or a spreadsheet has saved."""

import contextlib
import csv
import io
import re
import sys
from collections.abc import Generator, Iterator, Sequence
from pathlib import Path

ROUNDED = re.compile(r"\d([.,]\d+)?E\+\d+", re.IGNORECASE)


def read_sheet(
    path: Path, columns: Sequence[str]
) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each row's place in the file, and its cells in these columns.

    If the file is damaged, exit with a message that names the line.
    """
    try:
        text = path.read_bytes().decode("utf-8-sig")
    except UnicodeDecodeError:
        sys.exit(f'{path}: this isn\'t UTF-8. Save the file as "CSV UTF-8".')
    lines = io.StringIO(text, newline="").readlines()
    start, delimiter, header = find_header(path, lines, columns)
    for place, cells in split_rows(path, lines, start, delimiter):
        if len(cells) != len(header):
            sys.exit(f"{place}: expected {len(header)} cells, not {cells}")
        row = {name: cells[header.index(name.lower())] for name in columns}
        for cell in row.values():
            if "\t" in cell:
                sys.exit(f"{place}: {cell!r} has a tab. Split the cell.")
            if ROUNDED.fullmatch(cell):
                sys.exit(
                    f"{place}: a spreadsheet has rounded {cell}. Format the "
                    "column as text, and enter the original values again."
                )
        yield place, row


@contextlib.contextmanager
def exit_if_refused() -> Generator[None, None, None]:
    """Show why `run_rows` has refused a file, without a traceback."""
    try:
        yield
    except ValueError as error:
        sys.exit(f"{type(error).__name__}: {error}")


def find_header(
    path: Path, lines: list[str], columns: Sequence[str]
) -> tuple[int, str, list[str]]:
    """Return the header's line number, its delimiter and its names."""
    for number, line in enumerate(lines, 1):
        for delimiter in ",;\t":
            header = split_line(line.lower(), delimiter)
            if all(header.count(name.lower()) == 1 for name in columns):
                check_title(path, lines[: number - 1], delimiter, len(columns))
                return number, delimiter, header
    sys.exit(
        f"{path}: no header has each of these columns once: "
        f'{", ".join(columns)}. Add one, and save the file as "CSV UTF-8".'
    )


def check_title(
    path: Path, lines: list[str], delimiter: str, width: int
) -> None:
    """Refuse data above the header, where sorting a sheet can put it."""
    for number, line in enumerate(lines, 1):
        filled = sum(map(bool, split_line(line, delimiter)))
        if filled >= max(width, 2) or "@" in line:
            sys.exit(
                f"{path}, line {number}: this looks like a row, but it's above "
                "the header. Move it down, or delete it."
            )


def split_line(line: str, delimiter: str) -> list[str]:
    cells = next(csv.reader([line], delimiter=delimiter))
    return [cell.strip() for cell in cells]


def split_rows(
    path: Path, lines: list[str], start: int, delimiter: str
) -> Iterator[tuple[str, list[str]]]:
    """Yield the place and the cells of each filled row below line `start`."""
    reader = csv.reader(lines[start:], delimiter=delimiter, strict=True)
    while start + reader.line_num < len(lines):
        place = f"{path}, line {start + reader.line_num + 1}"
        unclosed = f"{place}: a quote isn't closed. Close it, or delete it."
        try:
            cells = [cell.strip() for cell in next(reader)]
        except csv.Error:
            sys.exit(unclosed)
        # A second stray quote closes the first, and hides the rows in between.
        inner = [line for cell in cells for line in cell.splitlines()[1:]]
        if any(line.count(delimiter) >= len(cells) - 1 > 0 for line in inner):
            sys.exit(unclosed)
        if any(cells):
            yield place, cells
