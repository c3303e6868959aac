"""Kills at the moments that a random kill seldom hits."""

import json
import os
import signal
from collections.abc import Iterable
from pathlib import Path


def arm(directory: Path, point: str, others: Iterable[int] = ()) -> None:
    """Make the next process that reaches `point` kill the processes `others`, and then itself."""
    draft = directory / "draft"
    draft.write_text(json.dumps(list(others)))
    draft.rename(directory / f"kill-{point}")


def reach(directory: Path, point: str) -> None:
    try:
        claimed = (directory / f"kill-{point}").rename(directory / "claimed")
    except FileNotFoundError:
        return
    for pid in set(json.loads(claimed.read_text())) - {os.getpid()}:
        os.kill(pid, signal.SIGKILL)
    os.kill(os.getpid(), signal.SIGKILL)
