"""Formatting values, and printing results and warnings as text or JSON."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgspec

from journal._base.codec.text import format_duration, truncate
from journal._base.support.escaping import escape
from journal._base.support.generics import T
from journal.cli.tables import Row, print_table

_VALUE_CHARS_MAX: Final = 5_000
"""How much of an event or a result is printed without `--json`. That leaves room for the longest ID."""


def print_line(text: str) -> None:
    """Print one escaped line to stdout."""
    print(escape(text))


def warn(text: str, *, advice: str = "") -> None:
    """Print one escaped line to stderr, without the credentials of any URL in `text`.

    `advice` ends the line and isn't masked, which would break a command whose key has a URL and an email address.
    It must not quote an argument that could be a misplaced URL.
    """
    text = re.sub(r"(\w\w:/+)(?!/|user:password@host)\S*@", r"\1", text)
    text = re.sub(r"(?<=password=)[^&\s]+", "***", text)
    print(escape(f"journal: {text} {advice}" if advice else f"journal: {text}"), file=sys.stderr)


def format_seconds(seconds: float) -> str:
    """Format a duration that is given in seconds."""
    return format_duration(int(seconds * 1e9))


def format_json(value: Any) -> str:
    """Format a value as compact JSON, or `None` as an empty string."""
    return "" if value is None else msgspec.json.encode(value).decode()


def format_excerpt(value: Any, chars_max: int = _VALUE_CHARS_MAX) -> str:
    """Format the start of a value that a customer or a provider may have made huge."""
    return truncate(format_json(value), chars_max)


def print_json(value: Any) -> None:
    """Print a value as one line of JSON."""
    try:
        text = msgspec.json.encode(value).decode()
    except UnicodeEncodeError:  # A file name that is not UTF-8 contains lone surrogates.
        text = json.dumps(msgspec.to_builtins(value))
    print(escape(text))


def print_list(items: Iterable[T], to_row: Callable[[T], Row], as_json: bool) -> None:
    """Print each item as JSON, or else as a row of a table."""
    if as_json:
        for item in items:
            print_json(item)
    else:
        print_table([to_row(item) for item in items])


def print_item(item: object, text: str, as_json: bool) -> None:
    """Print an item as JSON, or else the line that describes it."""
    if as_json:
        print_json(item)
    else:
        print_line(text)


def print_report(text: str, as_json: bool, **fields: object) -> None:
    """Print the result of an action, as a sentence or as JSON."""
    print_item(fields, text, as_json)
