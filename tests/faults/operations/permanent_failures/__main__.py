"""Run all histories of a charge with three attempts and at most one kill, and count the verdicts."""

import argparse
import contextlib
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.faults.operations.permanent_failures.histories import LIMITS, VIOLATIONS, explore
from tests.faults.operations.permanent_failures.shop import ROUTES
from tests.support import postgres
from tests.support.processes import ForkServer

TMPFS = Path("/dev/shm")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.permanent_failures", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--route", choices=ROUTES, help="run only this route")
    parser.add_argument("--limits", action="store_true", help="also print the histories that end in a known limit")
    options = parser.parse_args()
    printed = (*VIOLATIONS, *LIMITS) if options.limits else VIOLATIONS

    violations = 0
    with ForkServer() as processes:
        for route in [options.route] if options.route else ROUTES:
            counts: Counter[str] = Counter()
            with contextlib.ExitStack() as stack:
                for result in explore(route, new_location(options.store, stack), processes):
                    counts[result.verdict] += 1
                    if result.verdict in printed:
                        print(f"  {result.verdict}: {result.history}: {result.ending}")
            verdicts = ", ".join(f"{counts[name]} {name}" for name in ("right", "operator", *LIMITS, *VIOLATIONS))
            print(f"{route}: {counts.total()} histories, {verdicts}", flush=True)
            violations += sum(counts[name] for name in VIOLATIONS)
    return 1 if violations else 0


def new_location(store: str, stack: contextlib.ExitStack) -> str:
    if store == "lmdb":
        return stack.enter_context(tempfile.TemporaryDirectory(dir=TMPFS if TMPFS.is_dir() else None))
    stack.enter_context(postgres.cluster_root())
    cluster = postgres.Cluster()
    cluster.start()
    return cluster.url


if __name__ == "__main__":
    sys.exit(main())
