"""The process that is killed and restarted. Its arguments are SYSTEM CASE DIRECTORY, and `start` or `restart`."""

import importlib
import sys
from pathlib import Path

from benchmarks.kill.bank import CASES, Bank


def main() -> None:
    """Run one system, and print the state of the charge if the process survives."""
    system, case, directory, phase = sys.argv[1:]
    is_restart = phase == "restart"
    bank = Bank(Path(directory), CASES[case], kills=not is_restart)
    module = importlib.import_module(f"benchmarks.kill.with_{system}")
    print(module.serve(Path(directory), bank, is_restart=is_restart))


if __name__ == "__main__":
    main()
