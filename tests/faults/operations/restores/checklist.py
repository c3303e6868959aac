"""The operator's steps after a confirmation, which follow the checklist of the restore guide."""

import json
from typing import Any

from tests.support import cli

Loss = dict[str, Any]
"""An entry of `lost` in `journal status --json`."""


def read_losses(location: object) -> list[Loss]:
    """Return what `status` lists as lost, oldest first. Check that it is red while anything is held or missing."""
    result = cli.run("status", location, "--json")
    status = json.loads(result.stdout)
    if status["lost"] or status["held_streams"] or status["missing_effects"]:
        assert result.exit_code == 1, f"green: {status}"
    losses: list[Loss] = status["lost"]
    return losses


def release(location: object, *arguments: str) -> int:
    """Run `journal store release`, and return how many streams and consumers are still held."""
    result = cli.run("store", "release", location, *arguments, "--reason", "checked", "--json")
    assert result.exit_code == 0, result.output
    still_held: int = json.loads(result.stdout)["held_streams"]
    return still_held


def release_all(location: object) -> None:
    """Release the streams that are complete, and then the others by name. The caller has checked what those lack."""
    lacking = {(loss["subject"], loss["name"]) for loss in read_losses(location)}
    still_held = release(location)
    assert still_held == len(lacking), f"{still_held} are held, but these lack something: {lacking}"
    if lacking:
        names = [name if subject == "stream" else f"--consumer={name}" for subject, name in lacking]
        assert release(location, *names) == 0
