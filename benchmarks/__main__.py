"""Run benchmark suites and print the results as Markdown."""

import argparse
import importlib
import json
import lzma
import os
import platform
import signal
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from types import ModuleType
from typing import Any

from benchmarks.support.measure import CHECKOUT, Options, hide_creation_warnings

SUITES = {
    "local": "overview.suite",
    "kill": "kill.suite",
    "unit": "latency.requests.part",
    "events": "throughput.events.part",
    "order": "throughput.order",
    "tail": "latency.tail",
    "tenants": "latency.tenants",
    "blocked": "scale.blocked.part",
    "recover": "regressions.recover.part",
    "timers": "scale.timers.part",
    "forget": "scale.forget",
    "mirror": "throughput.mirror",
    "lock": "throughput.lock",
    "standby": "regressions.standby.part",
}
"""The module of each suite."""
DEFAULT_SUITE = "local"
SIMPLE_SUITES = {DEFAULT_SUITE, "kill", "tail", "tenants"}
"""These need only the library's own dependencies, and ignore `--rounds`."""
WEBHOOKS = Path(__file__).parent / "data" / "webhooks.jsonl.xz"


def _json_lines(path: str) -> list[Any]:
    try:
        data = Path(path).read_bytes()
        if path.endswith(".xz"):
            data = lzma.decompress(data)
        values = [json.loads(line) for line in data.splitlines() if line.strip()]
    except (OSError, ValueError, lzma.LZMAError) as error:
        raise argparse.ArgumentTypeError(f"cannot read {path} as one JSON value per line: {error}") from error
    if not values:
        raise argparse.ArgumentTypeError(f"{path} is empty; it needs one JSON value per line")
    return values


def _exit(number: int, _frame: object) -> None:
    """Unwind the stack, which stops the servers and workers. `timeout` sends its signal twice."""
    signal.signal(number, lambda *_: None)
    sys.exit(128 + number)


def _or_temporary(directory: str) -> str:
    return directory if os.access(directory, os.W_OK) else tempfile.gettempdir()


def _describe(checkout: Path) -> str:
    """Return the version and the commit of a checkout."""
    try:
        version = tomllib.loads((checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
    except FileNotFoundError:
        return "an unknown version"
    git = ["git", "--git-dir=.git"]  # Do not find a repository that only contains the directory.
    try:
        commit = subprocess.check_output(
            [*git, "rev-parse", "--short=8", "HEAD"], cwd=checkout, stderr=subprocess.DEVNULL, text=True
        )
        changes = subprocess.check_output([*git, "status", "--porcelain", "journal", "recovery"], cwd=checkout)
    except (OSError, subprocess.CalledProcessError):
        return f"version {version} at an unknown commit"
    suffix = " with uncommitted changes" if changes else ""
    return f"version {version} at commit {commit.strip()}{suffix}"


def _import_suite(suite: str) -> ModuleType:
    """Return a suite's module, or exit with the command that installs its packages."""
    try:
        return importlib.import_module(f"benchmarks.{SUITES[suite]}")
    except ModuleNotFoundError as error:
        requirements = "." if suite in SIMPLE_SUITES else "'.[test,ui,http,prometheus]' psutil psycopg-pool"
        sys.exit(f"The suite `{suite}` needs {error.name}, which is not installed; run `pip install {requirements}`.")


def main() -> None:
    """Run the suites named on the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("suites", nargs="*", metavar="SUITE", help=f"{', '.join(SUITES)} (default: {DEFAULT_SUITE})")
    parser.add_argument("--all", action="store_true", help="run every suite")
    parser.add_argument("--quick", action="store_true", help="only check that the benchmarks run")
    parser.add_argument(
        "--rounds", type=int, help="how often to repeat each comparison (default: 5, or 1 with --quick)"
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the matching parts of a suite")
    parser.add_argument(
        "--round-trip",
        type=float,
        action="append",
        metavar="MS",
        help="milliseconds to add to each round trip to PostgreSQL in `events`, `recover` and `blocked`, "
        "or to its standby in `standby`; can be repeated (default: 0 and 2)",
    )
    # On many systems, /tmp is in memory.
    parser.add_argument(
        "--disk", default=_or_temporary("/var/tmp"), help="a directory on a disk (default: %(default)s)"
    )
    parser.add_argument(
        "--memory", default=_or_temporary("/dev/shm"), help="a directory on tmpfs (default: %(default)s)"
    )
    parser.add_argument(
        "--baseline",
        type=Path,
        help="a checkout of the previous release to compare with",
    )
    parser.add_argument(
        "--input",
        type=_json_lines,
        default=str(WEBHOOKS),
        metavar="FILE",
        help="the webhooks for `events` and `forget`, one JSON value per line (default: 50 from GitHub)",
    )
    args = parser.parse_args()
    if unknown := set(args.suites) - set(SUITES):
        parser.error(f"unknown suite {unknown.pop()!r}; choose from {', '.join(SUITES)}")
    for directory in (args.disk, args.memory):
        if not Path(directory).is_dir():
            parser.error(f"{directory} is not a directory; set --disk and --memory")
    if args.baseline and not (args.baseline / "journal").is_dir():
        parser.error(f"{args.baseline} has no `journal` package; set --baseline to the root of a checkout")
    if args.rounds is not None and args.rounds < 1:
        parser.error("--rounds must be at least 1")
    rounds = args.rounds or (1 if args.quick else 5)
    round_trips_ms = args.round_trip or [0, 2]
    if min(round_trips_ms) < 0:
        parser.error("--round-trip must not be negative")

    named = args.suites or [DEFAULT_SUITE]
    suites = list(SUITES) if args.all else named
    modules = [_import_suite(suite) for suite in suites]

    signal.signal(signal.SIGTERM, _exit)
    hide_creation_warnings()
    conditions = (
        f"Python {platform.python_version()} on {platform.system()} {platform.machine()} with {os.cpu_count()} cores; "
        f"load average {os.getloadavg()[0]:.1f} at the start."
    )
    if set(suites) - SIMPLE_SUITES:
        conditions += f" Rounds: {rounds}."
    print(conditions)
    print(f"Measured with {_describe(CHECKOUT)}.", flush=True)
    if args.baseline:
        print(f"The baseline is {_describe(args.baseline)}.")
    if args.quick:
        print("This is a smoke test. Its figures are not meaningful.")
    for module in modules:
        with tempfile.TemporaryDirectory(dir=args.disk) as disk, tempfile.TemporaryDirectory(dir=args.memory) as memory:
            options = Options(
                Path(disk), Path(memory), args.quick, rounds, args.only, round_trips_ms, args.baseline, args.input
            )
            module.run(options)


if __name__ == "__main__":
    main()
