"""Run a service in three processes while they, the network and the database fail, and check the outcome.

python -m tests.faults.chaos postgres --seconds 600 --seed 1
"""

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

from tests.faults.chaos.shop.campaign import LOAD, Campaign
from tests.support.postgres import cluster_root
from tests.support.processes import ForkServer


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--load", type=float, default=LOAD, help="actions of the client per second")
    parser.add_argument("--asynchronous-failover", action="store_true", help="let each failover lose commits")
    parser.add_argument(
        "--directory", help="new or empty directory for the logs and the journal; by default, one is made"
    )
    options = parser.parse_args()
    is_lossy = options.asynchronous_failover
    if is_lossy and options.store != "postgres":
        parser.error("--asynchronous-failover requires the store postgres")
    directory = Path(options.directory or tempfile.mkdtemp(prefix="journal-chaos-"))
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        parser.error(f"{directory} is not empty")
    print(f"the logs and the journal are kept in {directory}", flush=True)
    with contextlib.ExitStack() as stack:
        processes = stack.enter_context(ForkServer())
        stack.enter_context(cluster_root())
        with Campaign(
            processes,
            directory,
            options.store,
            options.seed,
            asynchronous_failover=is_lossy,
            is_long=not is_lossy,  # The client could not tell a lost notice from a forgotten one.
            load=options.load,
        ) as campaign:
            campaign.inject_faults(options.seconds)
            violations = campaign.finish()
            for topic, counts in campaign.coverage().items():
                missing = [case for case, count in counts.items() if count == 0]
                if missing:
                    violations.append(f"{topic}: {missing} did not occur; run for longer")
            print(campaign.summary())
            print("\n".join(violations) or "all checks hold", flush=True)
            if options.store == "postgres":
                campaign.client.journal.backup(directory / "journal")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
