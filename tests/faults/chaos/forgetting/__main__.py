"""Append, consume, read, rewind and forget events through kills and, on PostgreSQL, a lossless failover."""

import argparse
import contextlib
import tempfile
from pathlib import Path

from tests.faults.chaos.forgetting.bugs import BUGS
from tests.faults.chaos.forgetting.campaign import run
from tests.support.postgres import cluster_root
from tests.support.replication import replicated_server


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos.forgetting", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--kills", type=int, default=300)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--bug", choices=list(BUGS), help="disable a guard, to show that the campaign then fails")
    options = parser.parse_args()

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        location = str(directory / "journal")
        fail_over = None
        if options.store == "postgres":
            stack.enter_context(cluster_root())
            location, fail_over = stack.enter_context(replicated_server())
        counts = run(directory, location, kills=options.kills, fail_over=fail_over, seed=options.seed, bug=options.bug)
    print(counts)
    print("all checks hold")


if __name__ == "__main__":
    main()
