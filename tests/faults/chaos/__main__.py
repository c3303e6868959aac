"""Run jobs on three workers while processes, the network and the database fail, and check the outcome.

python -m tests.faults.chaos postgres --seconds 600 --seed 1
"""

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

from tests.faults.chaos.campaign import LOAD, Campaign
from tests.faults.crash.support.processes import ForkServer
from tests.support.postgres import cluster_root


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--load", type=float, default=LOAD, help="actions of the client per second")
    parser.add_argument("--asynchronous-failover", action="store_true", help="let each failover lose commits")
    parser.add_argument("--directory", help="empty directory in which to keep the logs and the provider's record")
    options = parser.parse_args()
    is_lossy = options.asynchronous_failover
    if is_lossy and options.store != "postgres":
        parser.error("--asynchronous-failover requires the store postgres")
    with contextlib.ExitStack() as stack:
        directory = Path(options.directory or stack.enter_context(tempfile.TemporaryDirectory()))
        processes = stack.enter_context(ForkServer())
        stack.enter_context(cluster_root())
        with Campaign(
            processes, directory, options.store, options.seed, asynchronous_failover=is_lossy, load=options.load
        ) as campaign:
            campaign.inject_faults(options.seconds)
            violations = campaign.finish()
            print(campaign.summary())
    print("\n".join(violations) or "all checks hold")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
