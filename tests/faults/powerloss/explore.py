"""Check the disk images that a power loss can leave.

Run `python -m tests.faults.powerloss.explore --images 100000`. For each seed, the workload runs under strace. Images
are taken before each flush completes, each acknowledgement and each request to a provider.
"""

from __future__ import annotations

import argparse
import itertools
import logging
import random
import shutil
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from concurrent.futures.process import BrokenProcessPool
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from journal.testing.memory import temporary_directory
from tests.faults.powerloss.checker import Checker, Expectations
from tests.faults.powerloss.disk import Disk
from tests.faults.powerloss.trace import Mark, read_events, record
from tests.faults.powerloss.workload import FAULTS

JOURNAL: Final = "journal"
CRASHED: Final = "the interpreter crashed while reading an image"
"""LMDB can crash if a meta page refers to pages that were never written."""


class Outcome(msgspec.Struct):
    """The numbers of images checked, distinct states recovered and violations of each kind."""

    images: int = 0
    states: int = 0
    violations: Counter[str] = msgspec.field(default_factory=Counter)


def explore(seed: int, *, share: float = 1.0, fault: str = "") -> Outcome:
    """Trace the workload for `seed` and check a random fraction `share` of its images."""
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    rng = random.Random(seed)
    outcome = Outcome()
    with temporary_directory() as directory:
        traced = directory / "traced"
        traced.mkdir()
        arguments = [str(traced / JOURNAL), str(seed), *([fault] if fault else [])]
        record([sys.executable, "-m", "tests.faults.powerloss.workload", *arguments], directory / "log")
        location = directory / "image"
        checker = Checker(location / JOURNAL)
        for disk, expectations in _power_loss_points(directory / "log", traced):
            for image in disk.images(rng):
                if rng.random() < share:
                    location.mkdir()
                    image.write(str(traced), str(location))
                    outcome.images += 1
                    outcome.violations.update(checker.violations(expectations))
                    shutil.rmtree(location)
        outcome.states = checker.state_count
    return outcome


def _power_loss_points(log: Path, root: Path) -> Iterator[tuple[Disk, Expectations]]:
    """Yield the disk and the expectations at each point where images are taken."""
    disk, expectations = Disk(), Expectations()
    for event in read_events(log, root):
        action = event.action
        if disk.is_barrier(event) or (isinstance(action, Mark) and not event.has_ended):
            yield disk, expectations
        disk.apply(event)
        if isinstance(action, Mark) and not event.has_ended:
            expectations.apply(action)
    yield disk, expectations


def main(arguments: list[str]) -> int:
    """Try successive seeds until enough images are checked. Return 1 if there was a violation."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.powerloss.explore", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--images", type=int, default=10_000, help="minimum number of images to check")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first workload")
    parser.add_argument("--share", type=float, default=1.0, help="fraction of each workload's images to check")
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--fault", choices=FAULTS, default="", help="inject a durability bug that must be detected")
    options = parser.parse_args(arguments)
    total = Outcome()
    seeds = itertools.count(options.seed)
    explored = partial(explore, share=options.share, fault=options.fault)
    with ProcessPoolExecutor(options.workers) as pool:
        while total.images < options.images:
            batch = list(itertools.islice(seeds, options.workers))
            for seed, outcome in zip(batch, _outcomes(pool, explored, batch), strict=True):
                total.images += outcome.images
                total.states += outcome.states
                total.violations += outcome.violations
                print(f"seed {seed}: {outcome.images} images, {outcome.states} states recovered", flush=True)
                for fault, count in outcome.violations.most_common(10):
                    print(f"  {count} x {fault}")
            if total.violations:
                break
    print(f"{total.images} images, {total.states} states recovered, {total.violations.total()} violations")
    return 1 if total.violations else 0


def _outcomes(pool: ProcessPoolExecutor, explored: Callable[[int], Outcome], seeds: list[int]) -> Iterator[Outcome]:
    for future in [pool.submit(explored, seed) for seed in seeds]:
        try:
            yield future.result()
        except BrokenProcessPool:
            yield Outcome(images=1, violations=Counter([CRASHED]))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
