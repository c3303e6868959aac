"""Check the images that a power loss can leave on the disks of a journal and its mirror.

Run `python -m tests.faults.powerloss.mirror.explore --images 2000`. The disks are independent: a flush of one makes
nothing durable on the other.
"""

from __future__ import annotations

import argparse
import itertools
import logging
import random
import shutil
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import msgspec

from journal.testing.memory import temporary_directory
from tests.faults.powerloss.checker import Expectations
from tests.faults.powerloss.disk import Disk, Image
from tests.faults.powerloss.mirror import workload
from tests.faults.powerloss.mirror.checker import DISKS, violations
from tests.faults.powerloss.trace import DirectoryChange, Event, Mark, read_events, record


class Outcome(msgspec.Struct):
    """The numbers of images checked in each phase, and of violations of each kind."""

    images: Counter[str] = msgspec.field(default_factory=Counter)
    violations: Counter[str] = msgspec.field(default_factory=Counter)


def explore(seed: int, *, per_phase: int, fault: str = "") -> Outcome:
    """Trace the workload for `seed`, and check up to `per_phase` images of each phase. Stop at a violation."""
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    rng = random.Random(seed)
    outcome = Outcome()
    with temporary_directory() as directory:
        root = directory.resolve() / "disks"
        for name in DISKS:
            (root / name).mkdir(parents=True)
        record([sys.executable, "-m", workload.__name__, str(root), str(seed), fault], directory / "log")
        events = list(read_events(directory / "log", root))
        counts = _choose_points([phase for phase, _, _ in _power_loss_points(events, root)], per_phase, rng)
        for point, (phase, disks, expectations) in enumerate(_power_loss_points(events, root)):
            if not counts[point]:
                continue
            pairs = list(itertools.product(*(_distinct_images(disk, rng) for disk in disks)))
            for pair in rng.sample(pairs, min(counts[point], len(pairs))):
                shutil.rmtree(root)
                for name, image in zip(DISKS, pair, strict=True):
                    (root / name).mkdir(parents=True)
                    image.write(str(root), str(root))
                outcome.images[phase] += 1
                outcome.violations.update(f"{phase}, {each}" for each in violations(root, phase, expectations))
            if outcome.violations:
                break
    return outcome


def _distinct_images(disk: Disk, rng: random.Random) -> list[Image]:
    images: list[Image] = []
    for image in disk.images(rng):
        if image not in images:
            images.append(image)
    return images


def _choose_points(phases: list[str], per_phase: int, rng: random.Random) -> Counter[int]:
    """Return how many images to take at each point, so that a long phase does not crowd out a short one."""
    points = defaultdict(list)
    for point, phase in enumerate(phases):
        points[phase].append(point)
    counts: Counter[int] = Counter()
    for phase in workload.PHASES:
        rng.shuffle(points[phase])
        counts.update(itertools.islice(itertools.cycle(points[phase]), per_phase))
    return counts


def _power_loss_points(events: list[Event], root: Path) -> Iterator[tuple[str, list[Disk], Expectations]]:
    """Yield the phase, the disks and the expectations before each flush completes, and as each phase begins."""
    phase, expectations = "", Expectations()
    disks = {name: Disk() for name in DISKS}
    for event in events:
        action = event.action
        if not isinstance(action, Mark):
            path = (action.source or action.target) if isinstance(action, DirectoryChange) else action.path
            disk = disks[Path(path).relative_to(root).parts[0]]
            if disk.is_barrier(event):
                yield phase, list(disks.values()), expectations
            disk.apply(event)
        elif event.has_ended:
            match action.fields:
                case ["replaced", str(name)]:
                    disks[name] = Disk()
                case ["phase", str(phase)]:
                    yield phase, list(disks.values()), expectations
                case _:
                    expectations.apply(action)
    yield phase, list(disks.values()), expectations


def main(arguments: list[str]) -> int:
    """Try successive seeds until enough images are checked. Return 1 if there was a violation."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.powerloss.mirror.explore", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--images", type=int, default=2_000, help="minimum number of images to check")
    parser.add_argument("--seed", type=int, default=1, help="seed of the first workload")
    parser.add_argument("--per-phase", type=int, default=100, help="maximum number of images of one workload's phase")
    parser.add_argument("--fault", choices=workload.FAULTS, default="", help="inject a bug that must be detected")
    options = parser.parse_args(arguments)
    total = Outcome()
    for seed in itertools.count(options.seed):
        outcome = explore(seed, per_phase=options.per_phase, fault=options.fault)
        total.images += outcome.images
        total.violations += outcome.violations
        print(f"seed {seed}: {dict(outcome.images)}", *outcome.violations, sep="\n  ", flush=True)
        if total.violations or total.images.total() >= options.images:
            break
    print(f"{total.images.total()} images, {total.violations.total()} violations: {dict(total.images)}")
    return 1 if total.violations else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
