"""Kill the processes of a service with a mirror, delete its journal, and restore it with `--lossless`."""

import argparse
import json
import tempfile
from pathlib import Path

from tests.faults.chaos.mirror.campaign import BUGS, generate_large, run
from tests.faults.chaos.mirror.service import SERVICES


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos.mirror", description=__doc__)
    parser.add_argument("service", choices=list(SERVICES))
    parser.add_argument("--input", type=Path, help="JSON Lines with the keys delivery, event and payload")
    parser.add_argument("--kills", type=int, default=500, help="how often one process is killed")
    parser.add_argument("--losses", type=int, default=50, help="how often all are killed, and the journal is deleted")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--bug", choices=BUGS, help="plant a bug, to show that the campaign then fails")
    options = parser.parse_args()
    if options.input:
        webhooks = [json.loads(line) for line in options.input.read_bytes().splitlines()]
    else:
        webhooks = generate_large()

    with tempfile.TemporaryDirectory() as directory:
        counts = run(
            Path(directory),
            options.service,
            webhooks,
            kills=options.kills,
            losses=options.losses,
            seed=options.seed,
            bug=options.bug,
        )
    print(counts)
    print("all checks hold")


if __name__ == "__main__":
    main()
