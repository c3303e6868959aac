"""Parsing the keys, names and durations that several commands take."""

from __future__ import annotations

import ast
import contextlib
import json
import re
from typing import Annotated, Final

import typer

from journal import Journal, Key
from journal._base.codec.text import format_key, shell_word
from journal.cli.exits import fail
from journal.cli.output import warn

JSON_ERRORS: Final = (ValueError, RecursionError)
"""Raised by `json.loads` for invalid or deeply nested input."""
_TUPLE_HINT: Final = "Write a tuple key as a JSON array such as '[\"invoice\",7]'"


def parse_name(text: str) -> str:
    """Parse a name or an ID, given as plain text or as a JSON string. This reverses `shell_word`."""
    return str(parse_key(text)) if text.startswith('"') else text


def parse_key(text: str) -> Key:
    """Parse a key argument: a JSON array is a tuple, a JSON string is decoded, and other text is used as is.

    Malformed JSON is a usage error. Treating it as a string would report a mistyped key as unknown.
    """
    if text.startswith("("):  # Exceptions show keys in Python's syntax.
        with contextlib.suppress(SyntaxError, TypeError, MemoryError, *JSON_ERRORS):
            text = json.dumps(parts) if isinstance(parts := ast.literal_eval(text), tuple) else text
    if not text.startswith(("[", '"')):
        return text
    try:
        key = json.loads(text)
    except JSON_ERRORS:
        fail(f"{text} is not valid JSON. {_TUPLE_HINT}, or quote a string key as {shell_word(text)}")
    if isinstance(key, str):
        return key
    for part in key:
        if type(part) not in (str, int):
            fail(f"key {text} has a part of type {type(part).__name__}. Use only strings and integers.")
    return tuple(key)


def parse_prefix(j: Journal, text: str | None) -> Key | None:
    """Parse a key prefix. Plain text means the first part of a tuple key, unless a string key starts with it."""
    prefix = None if text is None else parse_key(text)
    if isinstance(prefix, str) and prefix == text and list(j.effects(prefix=(prefix,), limit=1)):
        if not list(j.effects(prefix=prefix, limit=1)):
            return (prefix,)
        warn("only string keys are selected.", advice=f"For tuple keys, pass --prefix {shell_word((prefix,))}")
    return prefix


def parse_duration(text: str) -> int:
    """Parse an option such as `24h` or `0`, and return the seconds."""
    if duration := re.fullmatch(r"(\d{1,9})([smhd])", "0s" if text == "0" else text):
        return int(duration[1]) * {"s": 1, "m": 60, "h": 3_600, "d": 86_400}[duration[2]]
    raise typer.BadParameter(f"{text} is not a duration. Pass one such as 24h or 7d, or 0.")


def unknown_key_message(key: Key) -> str:
    """Return the error message for a key that has no record."""
    return f"no effect has the key {format_key(key)}. List keys with `journal effects`. {_TUPLE_HINT}."


MaxMissing = Annotated[
    int, typer.Option("--max-missing", metavar="N", min=0, help="Allow N records without a log line, as after a kill.")
]
ConsumerName = Annotated[
    str, typer.Argument(metavar="NAME", help="The consumer's name.", show_default=False, parser=parse_name)
]
AsJson = Annotated[bool, typer.Option("--json", help="Print one JSON object per line.")]
