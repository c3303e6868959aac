"""Run a workload through faults, and check the outcome.

python -m tests.faults.chaos shop postgres --seconds 600 --seed 1
"""

import argparse
import logging
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path

from tests.faults.chaos.deliveries import campaign as deliveries, maintenance, pruning
from tests.faults.chaos.forgetting import campaign as forgetting
from tests.faults.chaos.forgetting.bugs import BUGS as FORGETTING_BUGS
from tests.faults.chaos.mirror import campaign as mirror
from tests.faults.chaos.mirror.service import SERVICES
from tests.faults.chaos.sagas import campaign as sagas
from tests.faults.chaos.sagas.bugs import BUGS as SAGA_BUGS
from tests.faults.chaos.shop import campaign as shop
from tests.faults.chaos.soak import campaign as soak
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.chaos.webhooks import campaign as webhooks
from tests.support.lines import read_lines
from tests.support.postgres import cluster_root
from tests.support.processes import ForkServer

BUG_HELP = "plant a bug, to show that the campaign then fails"
INPUT_HELP = "JSON Lines with the keys delivery, event and payload"


def read_webhooks(path: str) -> list[object]:
    if lines := read_lines(Path(path)):
        return lines
    raise argparse.ArgumentTypeError(f"{path} is missing or empty")


def build_parser() -> argparse.ArgumentParser:
    """Return a parser with a command for each workload, whose own options are the arguments of its `run`."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos", description=__doc__)
    commands = parser.add_subparsers(title="workloads", required=True)

    def workload(name: str, run: Callable[..., Summary], *stores: str) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=run.__doc__, description=run.__doc__)
        command.set_defaults(run=run)
        command.add_argument("store", choices=stores)
        command.add_argument("--seed", type=int, default=1)
        command.add_argument("--directory", type=Path, help="keep the files here, even if all checks hold")
        return command

    command = workload("shop", shop.run, "lmdb", "postgres")
    command.add_argument("--seconds", type=float, default=600)
    command.add_argument("--load", type=float, default=shop.LOAD, help="actions of the client per second")
    command.add_argument("--asynchronous-failover", action="store_true", help="let each failover lose commits")

    command = workload("sagas", sagas.run, "lmdb", "postgres")
    command.add_argument("--sagas", type=int, default=300)
    command.add_argument("--kills", type=int, default=200)
    command.add_argument("--bug", choices=list(SAGA_BUGS), help=BUG_HELP)

    command = workload("webhooks", webhooks.run, "lmdb", "postgres")
    command.add_argument("--kills", type=int, default=40)
    command.add_argument("--consumers", type=int, default=2, help="how many of the workers run a consumer")
    command.add_argument("--input", dest="webhooks", type=read_webhooks, help=INPUT_HELP)

    command = workload("forgetting", forgetting.run, "lmdb", "postgres")
    command.add_argument("--kills", type=int, default=300)
    command.add_argument("--bug", choices=list(FORGETTING_BUGS), help=BUG_HELP)

    command = workload("mirror", mirror.run, "lmdb")
    command.add_argument("--service", dest="service_name", choices=list(SERVICES), default="consumer")
    command.add_argument("--kills", type=int, default=500, help="how often one worker is killed")
    command.add_argument("--losses", type=int, default=50, help="how often all are killed, and the journal is deleted")
    command.add_argument("--input", dest="webhooks", type=read_webhooks, help=INPUT_HELP)
    command.add_argument("--bug", choices=mirror.BUGS, help=BUG_HELP)

    command = workload("soak", soak.run, "lmdb")
    command.add_argument("--seconds", type=float, default=600)

    command = workload("deliveries", deliveries.run, "lmdb")
    command.add_argument("--kills", type=int, default=100)

    command = workload("pruning", pruning.run, "lmdb")
    command.add_argument("--kills", type=int, default=100)

    command = workload("maintenance", maintenance.run, "lmdb")
    command.add_argument("--kills", type=int, default=100)
    return parser


def main() -> None:
    parser = build_parser()
    options = vars(parser.parse_args())
    run = options.pop("run")
    store = options.pop("store")
    seed = options.pop("seed")
    is_lossy = options.pop("asynchronous_failover", False)
    if is_lossy and store != "postgres":
        parser.error("--asynchronous-failover requires the store postgres")
    kept_directory = options.pop("directory")
    directory = kept_directory or Path(tempfile.mkdtemp(prefix="journal-chaos-"))
    directory.mkdir(parents=True, exist_ok=True)
    if any(directory.iterdir()):
        parser.error(f"{directory} is not empty")

    print(f"if a check fails, the logs and the journal will be in {directory}", flush=True)
    logging.getLogger("journal").addHandler(logging.NullHandler())  # Failures are injected on purpose.
    with (
        ForkServer() as processes,
        cluster_root(),
        Supervisor(processes, directory.resolve(), store, seed=seed, is_lossless=not is_lossy) as supervisor,
    ):
        summary = run(supervisor, **options)
    for name, value in summary.items():
        print(f"{name:>28}: {value}")
    print("all checks hold")
    if kept_directory is None:
        shutil.rmtree(directory)


if __name__ == "__main__":
    main()
