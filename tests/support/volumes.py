"""A directory that disappears and returns, without the privileges that a real mount needs."""

from pathlib import Path


class Volume:
    """A new directory at `path`. While it is unmounted, an empty mount point takes its place."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._detached = path.with_suffix(".detached")
        path.mkdir()

    def unmount(self) -> None:
        self.path.rename(self._detached)
        self.path.mkdir()

    def mount(self) -> None:
        """Bring the files back. This fails if anything was written to the mount point."""
        self._detached.rename(self.path)
