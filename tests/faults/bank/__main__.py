"""Run the bank example through kills, freezes, rebuilds, deployments and, on PostgreSQL, synchronous failovers."""

import argparse
import tempfile
from pathlib import Path

from tests.faults.bank.campaign import run
from tests.support.postgres import cluster_root

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.faults.bank", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, cluster_root():
        print(run(Path(directory), options.store, kills=options.kills, seed=options.seed))
    print("all checks hold")
