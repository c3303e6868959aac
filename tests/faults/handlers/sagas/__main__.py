"""Run random sagas, print each one that is wrong or parked, and count the results."""

import argparse
import contextlib
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.faults.handlers.sagas.campaign import CORRECT, Campaign
from tests.faults.handlers.sagas.service import Site
from tests.support.postgres import Cluster, cluster_root
from tests.support.processes import ForkServer


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.handlers.sagas", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--sagas", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0, help="determines the sagas, but not their timing")
    parser.add_argument(
        "--directory", help="empty directory in which to keep the provider's record and an LMDB journal"
    )
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = Path(options.directory or stack.enter_context(tempfile.TemporaryDirectory()))
        location = str(directory / "journal")
        if options.store == "postgres":
            stack.enter_context(cluster_root())
            cluster = Cluster()
            cluster.start()
            location = cluster.url
        campaign = Campaign(stack.enter_context(ForkServer()), Site(location, directory, options.seed))
        runs = campaign.run(options.sagas)
    violations = [run for run in runs if run.verdict not in CORRECT]
    for run in violations:
        print(run)
    for verdict, count in Counter(run.verdict for run in runs).most_common():
        print(f"{count:>6,} {verdict}")
    print(f"{campaign.kills:>6,} kills")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
