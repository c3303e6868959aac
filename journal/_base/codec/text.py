"""Formatting and parsing of the text that operators read and enter."""

import json
import re
import shlex
from datetime import datetime
from typing import Final

from journal._base.codec.keys import key_text
from journal._base.support.escaping import escape
from journal._base.support.sizes import SECOND_NS
from journal.errors import Key

_QUOTED_PREFIXES: Final = ("[", '"', "(", "-")
"""A string with one of these prefixes is quoted, so that it is not mistaken for JSON or an option."""
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
_WORD: Final = re.compile(r"[\w@.+-]+")
_VARYING: Final = re.compile(r"[\d@]|_[a-z]*[A-Z][A-Z]*[a-z]")
"""Marks a word as a number, an address or an ID such as `req_xKqTfb`."""


def format_key(key: Key) -> str:
    """Format a key or name as printable text that `parse_key` or `parse_name` accepts."""
    text = key_text(key)
    if isinstance(key, str) and (not key.isprintable() or key.startswith(_QUOTED_PREFIXES)):
        text = json.dumps(key, ensure_ascii=False)
    return escape(text)


def quote(name: str) -> str:
    """Put a name in quotation marks for a sentence. Unlike `repr`, this only escapes what can't be printed."""
    return f"'{escape(name)}'"


def shell_word(key: Key) -> str:
    """Format a key, a name or an ID as an argument of a suggested command. Every command must use this for them.

    Only a plain ASCII name is written as it is. Any other becomes a JSON string, which keeps its meaning if the output
    escapes a character, and can't be taken for an option whose hyphens an editor has replaced with a dash.
    """
    if isinstance(key, str) and not (key and key.isascii()):
        return shlex.quote(escape(json.dumps(key, ensure_ascii=False)))
    return shlex.quote(format_key(key))


def shell_text(text: str) -> str:
    """Format an argument that commands don't decode as JSON, such as a path, in a way that `escape` leaves alone."""
    if text.isprintable():
        return shlex.quote(text)
    encoded = "".join(f"\\x{byte:02x}" for byte in text.encode(errors="surrogateescape"))
    return f"$'{encoded}'"


def truncate(text: str, chars_max: int) -> str:
    """Cut a text that may be huge, and say how much is missing."""
    omitted = len(text) - chars_max
    return text[:chars_max] + (f"… ({omitted:,} more characters)" if omitted > 0 else "")


def one_line(text: str) -> str:
    """Replace the line breaks and tabs of an error with spaces, which `escape` would otherwise spell out."""
    pieces = (piece.strip(" ") for piece in re.split(r"[\n\r\t]", text))
    return " ".join(filter(None, pieces))


def format_location(location: str, *, is_remote: bool) -> str:
    """Format a store's location as a shell word. That of a remote store lacks its user, so it cannot be copied."""
    return '"$JOURNAL_URL"' if is_remote else shell_text(location)


def format_time(moment: datetime) -> str:
    """Format a time in UTC, to the millisecond."""
    return f"{format_second(moment)}.{moment.microsecond // 1_000:03}"


def format_second(moment: datetime) -> str:
    """Format a time in UTC, to the second."""
    return f"{moment:%Y-%m-%d %H:%M:%S}"


def format_duration(nanoseconds: int) -> str:
    """Format a duration with at most two units. A negative duration is shown as 0."""
    if nanoseconds < 999_500_000:  # Larger values would round to 1000 ms.
        return f"{max(0, nanoseconds) / 1_000_000:.3g} ms"
    if nanoseconds < 60_000_000_000:
        return f"{nanoseconds / 1_000_000_000:.3g} s"
    seconds = nanoseconds // SECOND_NS
    parts: list[tuple[int, str]] = []
    for size, unit in _UNITS:
        count, seconds = divmod(seconds, size)
        if count or parts:
            parts.append((count, unit))
    return " ".join(f"{count:,} {unit}" for count, unit in parts[:2] if count)


def format_count(count: int, noun: str) -> str:
    """Format a number with a noun whose plural ends in "s"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def mask_varying(text: str, own: set[str]) -> str:
    """Replace the words of an error that differ between cases of one problem: numbers, IDs and those in `own`."""

    def mask(word: re.Match[str]) -> str:
        return "*" if word[0].rstrip(".") in own or _VARYING.search(word[0]) else word[0]

    return _WORD.sub(mask, text)
