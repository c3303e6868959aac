"""Let version 1.0.0rc6 and this one take turns on journals with blocked streams, and count what each turn found."""

import argparse
import contextlib
import sys
from functools import partial
from pathlib import Path

from tests.faults.operations.repairs.__main__ import add_arguments, run_campaign
from tests.faults.operations.rollbacks.histories import CURRENT, RC6, SITUATIONS, run_history
from tests.faults.operations.rollbacks.releases import rc6_processes
from tests.support.processes import ForkServer
from tests.support.rc6 import MissingReleaseError


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.rollbacks", description=__doc__)
    add_arguments(parser)
    parser.add_argument("--rc6", type=Path, help="a directory with the source of rc6; by default, Git provides it")
    options = parser.parse_args()

    with contextlib.ExitStack() as stack:
        try:
            old = stack.enter_context(rc6_processes(options.rc6))
        except MissingReleaseError as error:
            parser.error(f"{error}, or pass --rc6")
        versions = {RC6: old, CURRENT: stack.enter_context(ForkServer())}
        return run_campaign(options, partial(run_history, versions=versions), SITUATIONS)


if __name__ == "__main__":
    sys.exit(main())
