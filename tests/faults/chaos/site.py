"""What the workers of a campaign share with their supervisor."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from tests.faults.chaos.crash_points import CrashPoints
from tests.faults.chaos.provider import ProviderClient
from tests.support.counters import Counters

News = Literal["failover started", "failover ended", "release deployed", "campaign ended"]


@dataclass(frozen=True)
class Site:
    """The journal's location, and the directory of the workers' own records. A workload's subclass adds its files."""

    location: str
    directory: Path

    @property
    def provider(self) -> ProviderClient:
        return ProviderClient(self.directory)

    @property
    def crash_points(self) -> CrashPoints:
        return CrashPoints(self.directory)

    @property
    def counters(self) -> Counters:
        return Counters(self.directory)

    def announce(self, news: News) -> None:
        """Tell all workers, including later ones, that something has happened."""
        (self.directory / news).touch()

    def is_announced(self, news: News) -> bool:
        return (self.directory / news).exists()


def run_seeded(seed: int, program: Callable[[], object]) -> None:
    """Run a worker's program with its own seed for the `random` module."""
    random.seed(seed)
    program()
