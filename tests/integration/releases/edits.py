"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so CHANGELOG.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces the only occurrence of `old` in a file of the program."""

    file: str
    old: str
    new: str


class Rename(NamedTuple):
    """Replaces every occurrence of `old` in all files of the program. Renames are applied after the edits."""

    old: str
    new: str


RENAMES: dict[str, list[Rename]] = {
    "v1.0": [Rename("idempotent=True", 'idempotent="forever"')],
    "v1.0.0rc2-effects": [
        Rename("idempotent=True", 'idempotent="forever"'),
        Rename("idempotency_window=", "idempotent="),
        Rename('on_uncertain="accept"', 'on_uncertain="continue"'),
    ],
}

EDITS: dict[str, list[Edit]] = {
    "v1.0.0rc2-effects": [
        # An explicit `grace` used to delay the verdict after a lookup's `None`.
        Edit("unfinished.py", old="journal.open(LOCATION,", new="journal.open(LOCATION, uncertain_after_grace=True,"),
    ],
}
