"""Assembles the program that finishes a release's journals on this version. README.md explains the ports."""

import shutil
from pathlib import Path

from tests.support.releases import FIRST_STABLE, RC7, RELEASES

PORTED = RELEASES / "ported"

SAME_AS_FIRST_STABLE = {
    RC7: ["backed_up", "backup", "blocked", "consumers", "events", "forgotten", "main", "maintenance", "tags"],
    "v1.0.0rc7": ["main"],
    "v1.0.0rc8": ["giving_up"],
    "v1.0.0rc8-repairs": ["declined"],
}
"""The modules whose port would be the same as the module of `FIRST_STABLE`, which they use instead."""


def ported_program(release: str, directory: Path) -> Path:
    """Copy a release's program to `directory`, taking the port of each module that has one."""
    modules = _modules_of(release)
    first_stable = _modules_of(FIRST_STABLE)
    modules |= {name: first_stable[name] for name in SAME_AS_FIRST_STABLE.get(release, [])}
    directory.mkdir()
    for module in modules.values():
        shutil.copy(module, directory)
    return directory


def _modules_of(release: str) -> dict[str, Path]:
    originals = {file.stem: file for file in (RELEASES / release / "program").glob("*.py")}
    ports = {file.stem: file for file in (PORTED / release).glob("*.py")}
    return originals | ports
