"""CPU time as a multiple of bare LMDB. The files are on tmpfs, so the results do not depend on the disk."""

import re
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from subprocess import PIPE, Popen
from typing import Any, NamedTuple

from benchmarks import measure
from benchmarks.workloads import JournalWorkloads as Ours, LmdbWorkloads as Bare, webhooks


class Target(NamedTuple):
    """A workload with its baseline."""

    name: str
    workload: Callable[[Ours], measure.Work]
    baseline_name: str
    baseline: Callable[[Bare], measure.Work]


TARGETS = (
    Target("effect, 1 caller", Ours.effect, "two commits", Bare.effect),
    Target("effect with an 8 KB request", Ours.effect_with_request, "two commits", Bare.effect),
    Target("effect, 64 threads", Ours.effect_in_threads, "two commits", Bare.effect),
    Target("effect, 512 tasks", Ours.effect_in_tasks, "two commits", Bare.effect),
    Target("recover, new effects", Ours.recover_new, "two commits", Bare.effect),
    Target("append", Ours.append, "one commit", Bare.append),
    Target("append_all, ascending IDs", Ours.append_ascending, "100 rows per commit", Bare.append_ascending),
    Target("append_all, random IDs", Ours.append_random, "100 rows per commit", Bare.append_random),
    Target("append_all, 8 KB webhooks", Ours.append_webhooks, "100 rows per commit", Bare.append_webhooks),
    Target("reuse of a settled effect", Ours.reuse, "get and decode", Bare.reuse),
    Target("read", Ours.read, "scan and decode", Bare.read),
    Target("recover, settled effects", Ours.recover_settled, "get and decode", Bare.reuse),
    Target("verify, per record", Ours.verify, "scan and decode", Bare.read),
)


def select_targets(pattern: str) -> list[Target]:
    """Return the targets whose names match a regular expression. Exit if there are none."""
    if targets := [target for target in TARGETS if re.search(pattern, target.name)]:
        return targets
    raise SystemExit(f"no workload matches {pattern!r}; the names are: {'; '.join(t.name for t in TARGETS)}")


def run(options: measure.Options) -> None:
    """Print each workload's CPU ratio."""
    targets, payloads, rows = select_targets(options.only), webhooks(options.webhooks), []
    with (
        Ours(options.memory / "journal", payloads, quick=options.quick) as ours,
        Bare(options.memory / "lmdb", payloads, quick=options.quick) as bare,
    ):
        cases = {}
        for target in targets:
            cases[target, "journal"] = partial(measure.cpu_seconds, target.workload, ours)
            cases[target, "lmdb"] = partial(measure.cpu_seconds, target.baseline, bare)
        costs = measure.in_rounds(cases, options.duration(15))
        for target in targets:
            cost = costs[target, "journal"]
            ratio = measure.ratios(cost, costs[target, "lmdb"])
            rows.append([target.name, f"{median(cost) * 1e6:.1f}", target.baseline_name, measure.spread(ratio)])
    measure.print_table(
        "CPU time per effect or operation on tmpfs, and its ratio to bare LMDB in the same round "
        f"({len(costs[targets[0], 'lmdb'])} rounds; lower is better).",
        ["Workload", "CPU µs", "Bare LMDB", "Ratio, min / median / max"],
        rows,
    )
    if options.baseline:
        _compare_with_baseline(options, options.baseline, targets)


_SERVE_WORKLOADS = """
import pathlib, sys
from benchmarks import measure, workloads
with workloads.JournalWorkloads(pathlib.Path(sys.argv[1]), workloads.webhooks(), quick=False) as own:
    for name in sys.stdin:
        print(measure.cpu_seconds(getattr(own, name.strip())), flush=True)
"""


def _compare_with_baseline(options: measure.Options, baseline: Path, targets: list[Target]) -> None:
    def cpu_seconds(process: Any, target: Target) -> float:
        print(target.workload.__name__, file=process.stdin, flush=True)
        return float(process.stdout.readline())

    with ExitStack() as stack:
        cases: dict[tuple[Target, str], Callable[[], float]] = {}
        for name, checkout in (("new", Path(__file__).parent.parent), ("old", baseline)):
            command = [sys.executable, "-c", _SERVE_WORKLOADS, str(options.memory / name)]
            process = stack.enter_context(Popen(command, cwd=checkout, stdin=PIPE, stdout=PIPE, text=True))
            cases |= {(target, name): partial(cpu_seconds, process, target) for target in targets}
        interleaved = {(target, name): cases[target, name] for target in targets for name in ("new", "old")}
        costs = measure.in_rounds(interleaved, options.duration(30))
    ratios = {target: measure.ratios(costs[target, "new"], costs[target, "old"]) for target in targets}
    measure.print_table(
        "CPU time as a multiple of version 0.2.",
        ["Workload", *measure.RATIO_COLUMNS],
        [[t.name, measure.spread(ratio, ".2f"), measure.at_most(median(ratio), 1.1)] for t, ratio in ratios.items()],
    )
