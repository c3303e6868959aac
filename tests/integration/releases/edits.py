"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so CHANGELOG.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces the only occurrence of `old` in a file of the program."""

    file: str
    old: str
    new: str


EDITS: dict[str, list[Edit]] = {
    "v1.0.0rc6": [
        # Its report lists the jobs of `App`, of which these journals have none.
        Edit("main.py", "admin.jobs(limit=200).jobs", "[]"),
        Edit("blocked.py", 'pause("consumer", ', "pause("),
        Edit("blocked.py", 'resume("consumer", ', "resume("),
    ],
    "v1.0.0rc6-all": [
        Edit("consumers.py", "Retry(attempts=", "Retry(stuck_after="),
        Edit("skips.py", "Retry(attempts=", "Retry(stuck_after="),
    ],
}
