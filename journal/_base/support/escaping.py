"""Makes untrusted text safe to show on one line."""

import json


def escape(text: str) -> str:
    """Replace non-printable characters, including newlines, with JSON escapes.

    Stored text is untrusted and could otherwise forge rows or control the terminal. Compact JSON keeps its meaning.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
