"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so docs/production/upgrade.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces the only occurrence of `old` in a file of the program."""

    file: str
    old: str
    new: str


EDITS: dict[str, list[Edit]] = {
    "v0.7": [
        Edit("service.py", "@app.handler(on=Order.Created,", "@app.reaction(Order.Created,"),
        Edit("service.py", "@app.handler(on=Confirmed | Closed,", "@app.reaction(Confirmed | Closed,"),
    ],
}
