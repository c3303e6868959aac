"""How the pages show the characters that can't be seen, and how an operator types them."""

from __future__ import annotations

import json
import re
from typing import Final

from journal._base.support.escaping import escape

_JOINERS: Final = re.compile(
    r"(?<=[^\x00-\x7f])\\u200[cd](?=[^\x00-\x7f])"  # Within an emoji, or a word in Persian or Hindi
    r"|(?<=\U0001f3f4)(?:\\udb40\\udc[67][0-9a-f]){3,7}"  # The rest of a flag, such as Scotland's
)
"""The escapes of the invisible characters that shape their neighbours. Anywhere else, they could disguise a name."""
_ESCAPES: Final = re.compile(r"\\[bfnrt]|\\u(?!d[89a-f])[0-9a-f]{4}")
"""Half of a surrogate pair is left out, because no name can contain it."""


def readable(text: str) -> str:
    """Escape the characters that aren't printable, unless they are part of an emoji or a word."""
    return _JOINERS.sub(_decode, escape(text))


def unescape(text: str) -> str:
    """Return the text that the pages show in this way. A search field doesn't accept a line break itself."""
    return _ESCAPES.sub(_decode, text)


def _decode(escapes: re.Match[str]) -> str:
    return str(json.loads(f'"{escapes[0]}"'))
