"""Run the restore drill with complete logs for many seeds, and count the harms and the operator's decisions."""

import argparse
import logging
import secrets
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.faults.operations.restores.drill import Drill
from tests.faults.operations.restores.verdict import Result
from tests.support.postgres import Cluster, cluster_root, sql, with_schema
from tests.support.processes import ForkServer, Processes


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.restores.campaign", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--server", help="the URL of a PostgreSQL server to use instead of a new one")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--count", type=int, default=10, help="the number of drills")
    options = parser.parse_args()
    logging.getLogger("journal").setLevel("ERROR")
    totals: Counter[str] = Counter()
    decisions: Counter[str] = Counter()
    violations: Counter[str] = Counter()
    with cluster_root(), ForkServer() as processes:
        server = options.server if options.store == "postgres" else None
        if options.store == "postgres" and server is None:
            cluster = Cluster()
            cluster.start()
            server = cluster.url
        for seed in range(options.first, options.first + options.count):
            result = run(processes, server, seed)
            print(f"seed {seed}: {describe(result.totals())}", flush=True)
            totals.update(result.totals())
            decisions.update(f"{reason} ({choice})" for _, reason, choice in result.decisions)
            for harm, effect in result.violations(has_logs=True):
                print(" ", harm, effect, [fault for name, fault in result.faults if name == effect.name])
                violations[harm] += 1
    print("total:", describe(totals))
    print("decisions:", describe(decisions))
    print("outside the known limits:", describe(violations))
    return 1 if violations else 0


def run(processes: Processes, server: str | None, seed: int) -> Result:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:

        def new_location() -> str:
            name = f"drill_{secrets.token_hex(6)}"
            if server is None:
                return str(Path(directory, name))
            stack.callback(sql, server, f"DROP SCHEMA IF EXISTS {name} CASCADE")
            return with_schema(server, name)

        stack.callback(processes.end)
        drill = Drill(processes, Path(directory), new_location, seed)
        return drill.run(has_logs=True, reuses_backup=seed % 2 == 0)


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {name}" for name, count in counts.items()) or "none"


if __name__ == "__main__":
    sys.exit(main())
