"""Run random histories of a consumer and its operator, and count the actions and the events' endings."""

import argparse
import contextlib
import sys
import traceback
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial

from tests.faults.operations.permanent_failures.__main__ import new_location
from tests.faults.operations.repairs.histories import SITUATIONS, run_history
from tests.support.postgres import with_schema
from tests.support.processes import ForkServer


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.repairs", description=__doc__)
    add_arguments(parser)
    options = parser.parse_args()
    with ForkServer() as processes:
        return run_campaign(options, partial(run_history, processes=processes), SITUATIONS)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=500, help="the number of histories")


def run_campaign(
    options: argparse.Namespace, run: Callable[[int, str], Counter[str]], situations: Iterable[str]
) -> int:
    """Call `run` with each seed and a new location, print the counts, and return the exit code."""
    counts = Counter(dict.fromkeys(situations, 0))
    failed = []
    with contextlib.ExitStack() as servers:
        url = new_location("postgres", servers) if options.store == "postgres" else None
        for seed in range(options.first, options.first + options.count):
            with contextlib.ExitStack() as files:
                location = with_schema(url, f"history_{seed}") if url else new_location("lmdb", files)
                try:
                    counts.update(run(seed, location))
                except Exception:
                    traceback.print_exc()
                    failed.append(seed)
    print(", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    print(f"{options.count} histories, failed seeds: {failed or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
