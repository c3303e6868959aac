"""Run the long version of a campaign. The exit code is 1 if it finds a violation."""

import argparse
import fnmatch
import logging
import sys
from collections.abc import Callable

from tests.faults.operations import campaigns
from tests.faults.operations.deployments.changes import HURRIED, SAFE
from tests.faults.operations.deployments.deployment import WAYS
from tests.faults.operations.permanent_failures.shop import ROUTES
from tests.faults.operations.restores.enumeration.histories import KINDS
from tests.faults.operations.restores.enumeration.shop import Kind
from tests.support.postgres import Cluster, cluster_root


def main() -> int:
    parser = build_parser()
    options = vars(parser.parse_args())
    run_campaign = options.pop("run")
    store = options.pop("store", "lmdb")
    if store == "lmdb" and options.get("server"):
        parser.error("--server needs the store 'postgres'")

    logging.getLogger("journal").addHandler(logging.NullHandler())  # Failures are injected on purpose.
    with cluster_root():
        if store == "postgres" and options["server"] is None:
            cluster = Cluster()
            cluster.start()
            options["server"] = cluster.url
        violations = list(run_campaign(**options))
    print(*violations, f"{len(violations)} violations", sep="\n")
    return 1 if violations else 0


def build_parser() -> argparse.ArgumentParser:
    """Build a subcommand for each campaign. Its options become the keyword arguments of the campaign's function."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations", description=__doc__)
    commands = parser.add_subparsers(required=True)

    def add_campaign(
        name: str, run: Callable[..., object], *shared: argparse.ArgumentParser
    ) -> argparse.ArgumentParser:
        command = commands.add_parser(name, parents=shared, help=run.__doc__, description=run.__doc__)
        command.set_defaults(run=run)
        return command

    store = argparse.ArgumentParser(add_help=False)
    store.add_argument("store", choices=["lmdb", "postgres"])
    store.add_argument("--server", help="the URL of a PostgreSQL server to use instead of a new one")

    seeds = argparse.ArgumentParser(add_help=False)
    seeds.add_argument("--first", type=int, default=0, help="the first seed")
    seeds.add_argument("--count", type=int, default=100, help="the number of seeds")

    deployments = add_campaign("deployments", campaigns.run_deployments, store)
    names = [change.name for change in HURRIED + SAFE]
    deployments.add_argument("--change", dest="names", action="append", choices=names, metavar="NAME")
    deployments.add_argument("--way", dest="ways", action="append", choices=WAYS)

    failures = add_campaign("permanent-failures", campaigns.run_permanent_failures, store)
    failures.add_argument("--route", dest="routes", action="append", choices=ROUTES)
    failures.add_argument("--limits", action="store_true", help="print the histories that end in a known limit")

    for name, run in (("lists", campaigns.run_lists), ("sagas", campaigns.run_sagas)):
        mixed = add_campaign(name, run, seeds)
        mixed.add_argument("--server", help="the URL of a PostgreSQL server to use instead of a new one")
        mixed.set_defaults(store="postgres")

    add_campaign("repairs", campaigns.run_repairs, store, seeds)

    add_campaign("restores", campaigns.run_restores, store, seeds)

    holds = add_campaign("holds", campaigns.run_holds, store)
    holds.add_argument("--length", type=int, default=4, help="the greatest number of steps")

    short = add_campaign("short-restores", campaigns.run_short_restores)
    short.add_argument("--length", type=int, default=4, help="the greatest number of steps")
    short.add_argument("--kind", dest="kinds", type=match_kinds, default="*", help="a pattern such as 'saga/*/none'")
    return parser


def match_kinds(pattern: str) -> list[Kind]:
    kinds = [kind for kind in KINDS if fnmatch.fnmatch(str(kind), pattern)]
    if not kinds:
        raise argparse.ArgumentTypeError(f"no kind matches {pattern!r}. Choose from {', '.join(map(str, KINDS))}.")
    return kinds


if __name__ == "__main__":
    sys.exit(main())
