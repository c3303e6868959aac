"""Reads a CSV file that a person or a spreadsheet has saved."""

import contextlib
import csv
import re
import sys
from collections.abc import Generator, Iterator, Sequence
from functools import partial
from pathlib import Path

ROUNDED = re.compile(r"\d([.,]\d+)?E\+\d+", re.IGNORECASE)
reader = partial(csv.reader, skipinitialspace=True)


def read_sheet(
    path: Path, columns: Sequence[str], *, others: bool = False
) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each row's place in the file, and its cells in these columns.

    With `others`, add the remaining cells, under their headings in lower case.
    If the file is damaged, exit with a message that names the line.
    """
    try:
        with path.open(encoding="utf-8-sig", newline="") as file:
            lines = file.readlines()
    except UnicodeDecodeError:
        sys.exit(f'{path}: this isn\'t UTF-8. Save the file as "CSV UTF-8".')
    delimiter, header = find_header(path, lines, columns)
    rows = split_rows(path, lines, delimiter)
    for place, cells in rows:  # Sorting a sheet can put data above the header.
        if list(map(to_heading, cells)) == header:
            break
        if sum(map(bool, cells)) >= max(len(columns), 2) or "@" in str(cells):
            sys.exit(
                f"{place}: this looks like a row, but it's above the header. "
                "Move it down, or delete it."
            )
    for place, cells in rows:
        if len(cells) != len(header):
            sys.exit(f"{place}: expected {len(header)} cells, not {cells}")
        row = {name: cells[header.index(to_heading(name))] for name in columns}
        for cell in row.values():
            if re.search(r"[\x00-\t\x0e-\x1f]", cell):
                sys.exit(f"{place}: {cell!r} has a tab or a control character.")
            if ROUNDED.fullmatch(cell):
                sys.exit(
                    f"{place}: a spreadsheet has rounded {cell}. Format the "
                    "column as text, and enter the original values again."
                )
        rest = dict(zip(header, cells, strict=True)) if others else {}
        yield place, rest | row


@contextlib.contextmanager
def exit_if_refused() -> Generator[None, None, None]:
    """Show why `run_rows` has refused a file, without a traceback."""
    try:
        yield
    except ValueError as error:
        sys.exit(f"{type(error).__name__}: {error}")


def to_heading(cell: str) -> str:
    return " ".join(cell.lower().split())


def find_header(
    path: Path, lines: list[str], columns: Sequence[str]
) -> tuple[str, list[str]]:
    """Return the delimiter and the headings, from the first 100 lines."""
    for delimiter in ",;\t":
        for cells in reader(lines[:100], delimiter=delimiter):
            header = list(map(to_heading, cells))
            if all(header.count(to_heading(name)) == 1 for name in columns):
                return delimiter, header
    sys.exit(
        f"{path}: no header has each of these columns once: "
        f'{", ".join(columns)}. Add one, and save the file as "CSV UTF-8".'
    )


def split_rows(
    path: Path, lines: list[str], sep: str
) -> Iterator[tuple[str, list[str]]]:
    """Yield the place and the cells of each filled row."""
    rows = reader(lines, delimiter=sep, strict=True)
    while (start := rows.line_num) < len(lines):
        place = f"{path}, line {start + 1}"
        unclosed = f"{place}: a quote isn't closed. Close it, or delete it."
        try:
            cells = [cell.strip() for cell in next(rows)]
        except csv.Error:
            sys.exit(unclosed)
        # A second stray quote closes the first, and hides the rows in between.
        own, gap = lines[start : rows.line_num], f"{sep} "
        if "@" in str(cells):
            # A postal address has no "@", and has a space after each comma.
            own = [x for x in own if "@" in x or (sep in x and gap not in x)]
        if sum(line.count(sep) >= len(cells) - 1 for line in own) > 1:
            sys.exit(unclosed)
        if any(cells):
            yield place, cells
