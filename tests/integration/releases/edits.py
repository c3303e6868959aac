"""The edits that the program of each release needs in order to run on the current version.

Users have to make the same edits, so CHANGELOG.md must describe each of them.
"""

from typing import NamedTuple


class Edit(NamedTuple):
    """Replaces every occurrence of `old` in the program's files that match the pattern `files`. There must be one."""

    files: str
    old: str
    new: str


EDITS: dict[str, list[Edit]] = {
    "v1.0.0rc7-all": [
        Edit("*.py", "Retry(attempts=", "Retry(stuck_after="),
        Edit("*.py", "j.record(", "j.get_effect("),
        Edit("*.py", ".skip_event(", ".park_event("),
        Edit("*.py", ".skipped", ".parked"),
        Edit("*.py", "skipped=", "position="),
        Edit("service.py", "reader.wait(0)", "reader.drain()"),
        Edit("service.py", '"1").at\n', '"1").at_ns\n'),
        Edit("events.py", "settled_before=clock.now", "settled_before=clock()"),
    ],
}
