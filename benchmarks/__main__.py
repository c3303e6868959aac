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

PARTS = {
    "overview": "overview.suite",
    "kill": "kill.suite",
    "latency.requests": "latency.requests.part",
    "latency.tenants": "latency.tenants",
    "latency.outage": "latency.outage.part",
    "latency.tail": "latency.tail",
    "latency.polls": "latency.polls",
    "throughput.events": "throughput.events.part",
    "throughput.rows": "throughput.rows.part",
    "throughput.sagas": "throughput.sagas.part",
    "throughput.flush": "throughput.flush",
    "throughput.order": "throughput.order",
    "throughput.limit": "throughput.limit",
    "throughput.tenants": "throughput.tenants",
    "throughput.lock": "throughput.lock",
    "throughput.mirror": "throughput.mirror",
    "scale.history": "scale.history",
    "scale.million": "scale.million",
    "scale.tags": "scale.tags",
    "scale.timers": "scale.timers.part",
    "scale.blocked": "scale.blocked.part",
    "scale.forget": "scale.forget",
    "scale.repair": "scale.repair",
    "scale.restore": "scale.restore",
    "scale.wide": "scale.wide.part",
    "regressions.calls": "regressions.calls.part",
    "regressions.recover": "regressions.recover.part",
    "regressions.standby": "regressions.standby.part",
}
"""The module that has each part's `run` function. A part's name starts with the name of its suite."""
SUITES = list(dict.fromkeys(part.partition(".")[0] for part in PARTS))
DEFAULT_SUITE = "overview"
SIMPLE_PARTS = {DEFAULT_SUITE, "kill", "latency.polls", "latency.tail", "latency.tenants"}
"""These need only the library's own dependencies, and choose their own number of rounds."""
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
        raise argparse.ArgumentTypeError(f"{path} is empty. It needs one JSON value per line")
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


def _parts_of(name: str) -> list[str]:
    """Return all parts of a suite, or the one part with that name."""
    return [part for part in PARTS if part == name or part.startswith(f"{name}.")]


def _list_suites() -> str:
    lines = ["suites and their parts:"]
    for suite in SUITES:
        question = importlib.import_module(f"benchmarks.{suite}").__doc__
        lines.append(f"  {suite}: {question}")
        lines += [f"    {part}" for part in _parts_of(suite) if part != suite]
    return "\n".join(lines)


def _import_part(part: str) -> ModuleType:
    """Return a part's module, or exit with the command that installs its packages."""
    try:
        return importlib.import_module(f"benchmarks.{PARTS[part]}")
    except ModuleNotFoundError as error:
        requirements = "." if part in SIMPLE_PARTS else "'.[test,ui,http,prometheus]' psutil psycopg-pool pydantic"
        sys.exit(f"`{part}` needs {error.name}, which is not installed. Run `pip install {requirements}`.")


def _new_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks",
        description=__doc__,
        epilog=_list_suites(),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("names", nargs="*", default=[DEFAULT_SUITE], metavar="NAME", help="a suite or a part")
    parser.add_argument("--all", action="store_true", help="run every suite")
    parser.add_argument("--quick", action="store_true", help="only check that the benchmarks run")
    parser.add_argument(
        "--rounds", type=int, help="how often to repeat each comparison (default: 5, or 1 with --quick)"
    )
    parser.add_argument("--only", default="", metavar="REGEX", help="run only the matching cases of each part")
    parser.add_argument(
        "--round-trip",
        type=float,
        action="append",
        metavar="MS",
        help="milliseconds of network latency to add to PostgreSQL; can be repeated (default: 0 and 2)",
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
        help="your own events to use as webhooks, one JSON value per line (default: 50 from GitHub)",
    )
    return parser


def _parse_arguments() -> argparse.Namespace:
    parser = _new_parser()
    args = parser.parse_args()
    for name in args.names:
        if not _parts_of(name):
            parser.error(f"there is no suite or part named {name!r}\n\n{_list_suites()}")
    for directory in (args.disk, args.memory):
        if not Path(directory).is_dir():
            parser.error(f"{directory} is not a directory. Set --disk and --memory")
    if args.baseline and not (args.baseline / "journal").is_dir():
        parser.error(f"{args.baseline} has no `journal` package. Set --baseline to the root of a checkout")
    if args.rounds is not None and args.rounds < 1:
        parser.error("--rounds must be at least 1")
    args.rounds = args.rounds or (1 if args.quick else 5)
    args.round_trip = args.round_trip or [0, 2]
    if min(args.round_trip) < 0:
        parser.error("--round-trip must not be negative")
    return args


def _print_conditions(args: argparse.Namespace, parts: list[str]) -> None:
    conditions = (
        f"Python {platform.python_version()} on {platform.system()} {platform.machine()} with {os.cpu_count()} cores; "
        f"load average {os.getloadavg()[0]:.1f} at the start."
    )
    if set(parts) - SIMPLE_PARTS:
        conditions += f" Rounds: {args.rounds}."
    print(conditions)
    print(f"Measured with {_describe(CHECKOUT)}.", flush=True)
    if args.baseline:
        print(f"The baseline is {_describe(args.baseline)}.")
    if args.quick:
        print("This is a smoke test. Its figures are not meaningful.")


def main() -> None:
    """Run the suites and parts named on the command line."""
    args = _parse_arguments()
    names = SUITES if args.all else args.names
    modules = {part: _import_part(part) for name in names for part in _parts_of(name)}

    signal.signal(signal.SIGTERM, _exit)
    hide_creation_warnings()
    _print_conditions(args, list(modules))
    for part, module in modules.items():
        if len(modules) > 1:
            print(f"\n# {part}", flush=True)
        if part in _parts_of("regressions") and not args.baseline:
            print(f"\nSkipped `{part}`. To include it, pass a checkout of another version as `--baseline`.")
            continue
        with tempfile.TemporaryDirectory(dir=args.disk) as disk, tempfile.TemporaryDirectory(dir=args.memory) as memory:
            options = Options(
                Path(disk), Path(memory), args.quick, args.rounds, args.only, args.round_trip, args.baseline, args.input
            )
            module.run(options)


if __name__ == "__main__":
    main()
