"""Run benchmark suites and print the results as Markdown. A missed target does not change the exit status."""

import argparse
import importlib
import os
import platform
import tempfile
from pathlib import Path

from benchmarks.measure import Options

SUITES = ("cpu", "logs", "scale", "peers", "jobs", "flow", "backlog", "retention", "postgres", "split")


def main() -> None:
    """Run the suites named on the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"{', '.join(SUITES)} (default: all)")
    parser.add_argument("--quick", action="store_true", help="only check that the benchmarks run")
    parser.add_argument("--seconds", type=float, help="time to spend on the rounds of each table")
    parser.add_argument(
        "--only", default="", metavar="REGEX", help="run only the matching parts of cpu, logs, jobs, flow and backlog"
    )
    parser.add_argument("--disk", default=tempfile.gettempdir(), help="a directory on a disk (default: %(default)s)")
    parser.add_argument("--memory", default="/dev/shm", help="a directory on tmpfs (default: %(default)s)")
    parser.add_argument("--webhooks", type=Path, help="a file with one JSON payload per line (default: generated)")
    parser.add_argument("--baseline", type=Path, help="a checkout of version 0.2 to compare with")
    args = parser.parse_args()
    if unknown := set(args.suites) - set(SUITES):
        parser.error(f"unknown suite {unknown.pop()!r}; choose from {', '.join(SUITES)}")
    for directory in (args.disk, args.memory):
        if not Path(directory).is_dir():
            parser.error(f"{directory} is not a directory; set --disk and --memory")

    print(
        f"Python {platform.python_version()} on {platform.system()} {platform.machine()} with {os.cpu_count()} cores; "
        f"load average {os.getloadavg()[0]:.1f} at the start."
    )
    if args.quick:
        print("This is a smoke test. Its figures are not meaningful.")
    for suite in args.suites or SUITES:
        with tempfile.TemporaryDirectory(dir=args.disk) as disk, tempfile.TemporaryDirectory(dir=args.memory) as memory:
            options = Options(
                Path(disk), Path(memory), args.quick, args.seconds, args.only, args.webhooks, args.baseline
            )
            importlib.import_module(f"benchmarks.{suite}").run(options)


if __name__ == "__main__":
    main()
