"""Put random and hostile entries into an outbox. Each must be admitted within the limits or refused."""

import argparse
import logging
import tempfile
from pathlib import Path

from tests.faults.property.fuzz.outbox.campaign import run
from tests.support.postgres import Cluster, cluster_root, with_schema

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.faults.property.fuzz.outbox", description=__doc__)
    parser.add_argument("--entries", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    logging.disable()  # Each refusal is logged as an error.
    with tempfile.TemporaryDirectory() as directory, cluster_root():
        cluster = Cluster()
        cluster.start()
        second_url = with_schema(cluster.url, "second")
        print(run(cluster.url, second_url, Path(directory), count=options.entries, seed=options.seed))
    print("all checks hold")
