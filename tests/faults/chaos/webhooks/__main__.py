"""Run four processes on one cursor through kills, timeouts, clean stops and, on PostgreSQL, a lossless failover."""

import argparse
import contextlib
import json
import tempfile
from pathlib import Path

from tests.faults.chaos.webhooks.campaign import generate, run
from tests.support.postgres import cluster_root
from tests.support.replication import replicated_server


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos.webhooks", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--input", type=Path, help="JSON Lines with the keys delivery, event and payload")
    parser.add_argument("--kills", type=int, default=40)
    parser.add_argument("--consumers", type=int, default=2, help="how many of the processes run a consumer")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    if options.input:
        webhooks = [json.loads(line) for line in options.input.read_bytes().splitlines()]
    else:
        webhooks = generate(8 * options.kills)

    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        location = str(directory / "journal")
        fail_over = None
        if options.store == "postgres":
            stack.enter_context(cluster_root())
            location, fail_over = stack.enter_context(replicated_server())
        counts = run(
            directory,
            location,
            webhooks,
            kills=options.kills,
            consumers=options.consumers,
            fail_over=fail_over,
            seed=options.seed,
        )
    print(counts)
    print("all checks hold")


if __name__ == "__main__":
    main()
