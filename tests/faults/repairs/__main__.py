"""Run random histories of a consumer and its operator, and count the actions and the events' endings."""

import argparse
import contextlib
import sys
import traceback
from collections import Counter

from tests.faults.refusals.__main__ import new_location
from tests.faults.repairs.histories import run_history
from tests.support.postgres import with_schema
from tests.support.processes import ForkServer


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.repairs", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=500, help="the number of histories")
    options = parser.parse_args()

    counts: Counter[str] = Counter()
    failed = []
    with ForkServer() as processes, contextlib.ExitStack() as servers:
        url = new_location("postgres", servers) if options.store == "postgres" else None
        for seed in range(options.first, options.first + options.count):
            with contextlib.ExitStack() as files:
                location = with_schema(url, f"history_{seed}") if url else new_location("lmdb", files)
                try:
                    counts += run_history(seed, location, processes)
                except Exception:
                    traceback.print_exc()
                    failed.append(seed)
    print(", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
    print(f"{options.count} histories, failed seeds: {failed or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
