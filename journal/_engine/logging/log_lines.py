"""The text of a log line: how its fields are written and escaped."""

import re
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote, unquote

from journal._base.support.escaping import escape

Fields = dict[str, Any]

UNTRUSTED_FIELDS: Final = frozenset({"error", "reason", "traceback"})
"""The fields whose text another system may have written."""

_CONTROL_RANGES: Final = r"\x00-\x1f\x7f-\x9f\u2028\u2029"
"""The control characters, and the other characters that end a line."""
_CONTROL: Final = re.compile(f"[{_CONTROL_RANGES}]")
_CONTROL_OR_PERCENT: Final = re.compile(f"[{_CONTROL_RANGES}%]")


def format_fields(fields: Mapping[str, Any]) -> str:
    """Return the text that follows the event's name in the message for a standard logger."""
    text = "".join([f" {name}={value!r}" for name, value in fields.items() if name != "traceback"])
    if "traceback" in fields:
        text += "\n" + fields["traceback"].rstrip()
    return text


def format_untrusted(name: str, text: str) -> str:
    """Return the logged form of an untrusted field. A traceback is not quoted, so it must not look like a line."""
    return text.replace("journal_id", "journal-id") if name == "traceback" else escape(text)


def key_fields(text: str) -> Fields:
    """Return the fields that log a key's text. `logged_key` reverses this.

    Formats and transports drop or change control characters, and not all of them escape a backslash. A key with
    control characters is therefore percent-encoded, and a second field distinguishes it from a key that only looks so.
    """
    if not _CONTROL.search(text):
        return {"key": text}
    return {"key": _CONTROL_OR_PERCENT.sub(lambda found: quote(found[0]), text), "key_escaping": "percent"}


def logged_key(fields: Mapping[str, Any]) -> str:
    """Return the text of the key in a log event's fields."""
    key: str = fields["key"]
    return unquote(key) if fields.get("key_escaping") == "percent" else key
