"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so CHANGELOG.md must describe each of them. For the steps up to 1.0.0rc5, it names
an earlier version of itself.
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
    "v1.0.0rc3": [
        Rename("confirm_restored()", "confirm_restored(without_logs=True)"),
        Rename("confirm_restored(look_up_for=", "confirm_restored(without_logs=True, look_up_for="),
    ],
}

KEEP_REPEATING = Edit("unfinished.py", '"bare-old": dict()', '"bare-old": dict(idempotent="forever")')
"""These effects are older than the default period of 23 hours."""

EDITS: dict[str, list[Edit]] = {
    "v1.0.0rc3": [Edit("common.py", "lambda signal: function()", "function"), KEEP_REPEATING],
    "v1.0.0rc4": [Edit("mirror.py", ".mkdir()\n", '.mkdir()\n    store_command("migrate", "--create", LOCATION)\n')],
}
