"""Checks of the result that an operator types for an effect. Later effects use it, so it must not change its type."""

from __future__ import annotations

import json
from typing import Any


def is_mistaken_for_number(text: str, value: Any) -> bool:
    """Return whether JSON has read what looks like a receipt, such as `1234e5`, as the number `value`."""
    return isinstance(value, float) and "e" in text.lower() and json.dumps(value) != text.strip()


def looks_like_json(text: str) -> bool:
    """Return whether a text was probably meant as a JSON value other than a number, or as Python's `None`."""
    return text.startswith(('"', "{", "[")) or text in ("null", "true", "false", "None")
