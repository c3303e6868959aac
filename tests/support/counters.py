"""Counters that processes share, and that survive kills."""

from collections import Counter
from pathlib import Path


class Counters:
    """The value of a counter is the size of a file, which can be read during a write."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def add(self, name: str, amount: int = 1) -> None:
        with (self._directory / f"{name}.count").open("ab") as file:
            file.write(b"." * amount)

    def get(self, name: str) -> int:
        path = self._directory / f"{name}.count"
        return path.stat().st_size if path.exists() else 0

    def read(self) -> Counter[str]:
        return Counter({path.stem: path.stat().st_size for path in self._directory.glob("*.count")})
