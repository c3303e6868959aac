"""What an effect does, as far as its key shows that. These guesses only group effects and raise alarms."""

from __future__ import annotations

import re
from typing import Final

from journal._base.codec.text import mask_varying
from journal.errors import StoredKey

_AFTER_NAME: Final = re.compile(r"^((?:[A-Za-z]+\d?[-_])*)(.*)", re.DOTALL)
"""Splits a key such as `send-mail-17` or `s3_upload`, which would otherwise count as one ID."""
_LAST_WORD: Final = re.compile(r"[-_]([a-z]{3,})$")
"""Finds the action in `order-17-charge`, which would otherwise count as a part of the ID."""


def names_in(key: StoredKey) -> list[str]:
    """Return the names under which an effect is counted. The last one is its action.

    A key from `effect_key` contains its action. Any other key is named by its first part without IDs. If
    words follow an ID, as in `("orders", 7, "charge")`, a second name includes them. The first name is still needed,
    because such a word can also be a customer.
    """
    match key:
        case (str(), int(), str(), str(action), *_):
            return [action]
    parts = [key] if isinstance(key, str) else list(map(str, key))
    first = _without_ids(parts[0])
    words = _words_after_id(parts)
    return [first, " ".join([first, *words])] if words else [first]


def _words_after_id(parts: list[str]) -> list[str]:
    words = []
    follows_id = False
    for part in parts:
        masked = _without_ids(part)
        if masked.endswith("*"):
            words += _LAST_WORD.findall(part)
        if masked != part:
            follows_id = True
        elif follows_id:
            words.append(part)
    return words


def _without_ids(part: str) -> str:
    return _AFTER_NAME.sub(lambda found: found[1] + mask_varying(found[2], set()), part)
