"""Deploy each change by stop and start, rolling and with a rollback, and count the outcomes."""

import argparse
import contextlib
import gc
import os
import secrets
import sys
import tempfile
from collections import Counter

from tests.faults.operations.deployments.changes import HURRIED, SAFE, Change
from tests.faults.operations.deployments.deployment import WAYS, Deployment, Outcome, concerns
from tests.support.postgres import Cluster, cluster_root, sql, with_schema


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.deployments", description=__doc__)
    parser.add_argument("store", choices=["lmdb", "postgres"])
    parser.add_argument("--server", help="the URL of a PostgreSQL server to use instead of a new one")
    parser.add_argument("--change", action="append", choices=[change.name for change in HURRIED + SAFE], metavar="NAME")
    parser.add_argument("--way", action="append", choices=WAYS)
    options = parser.parse_args()
    gc.freeze()  # Otherwise each child's collector copies the pages that it shares with this process.
    with cluster_root():
        server = None
        if options.store == "postgres":
            server = options.server or start_server()
        failures = run("hurried changes", HURRIED, server, options)
        failures += run("safe ways", SAFE, server, options)
    print("\n".join(failures) or "all outcomes are as expected")
    return 1 if failures else 0


def start_server() -> str:
    cluster = Cluster()
    cluster.start()
    return cluster.url


def run(title: str, changes: list[Change], server: str | None, options: argparse.Namespace) -> list[str]:
    """Print the outcomes of the selected changes, and describe those that are not as expected."""
    counts: Counter[Outcome] = Counter()
    failures = []
    ways = options.way or WAYS
    has_all_ways = set(ways) == set(WAYS)
    for change in changes:
        if options.change and change.name not in options.change:
            continue
        results = [deploy(change, way, server) for way in ways]
        outcomes = [outcome for outcome, _ in results]
        counts.update(outcomes)
        print(f"{change.name:52}", *(f"{outcome.name.lower():9}" for outcome in outcomes), flush=True)
        worst, details = max(results)
        # The worst outcome may need a way that was not selected.
        is_expected = worst is change.worst if has_all_ways else worst <= change.worst
        if not is_expected:
            failures.append(f"{change.name}: {worst.name}, expected {change.worst.name}: {details[:3]}")
    print(f"{title}:", ", ".join(f"{outcome.name.lower()} {counts[outcome]}" for outcome in Outcome))
    return failures


def deploy(change: Change, way: str, server: str | None) -> tuple[Outcome, list[str]]:
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), Deployment() as deployment:
        os.environ["SHOP_JOURNAL"] = "shop.journal"
        if server:
            schema = f"shop_{secrets.token_hex(6)}"
            os.environ["SHOP_JOURNAL"] = with_schema(server, schema)
            deployment.callback(sql, server, f"DROP SCHEMA IF EXISTS {schema} CASCADE")
        outcome = deployment.run(change.sources(), way, change.subject)
        if change in SAFE:
            unexpected = [finding for finding in deployment.findings if not concerns(finding, change.subject)]
            assert not unexpected, f"{change.name}: check fails: {unexpected}"
        return outcome, deployment.details


if __name__ == "__main__":
    sys.exit(main())
