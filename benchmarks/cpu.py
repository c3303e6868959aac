"""CPU time as a multiple of bare LMDB. The files are on tmpfs, so the results do not depend on the disk."""

import re
from collections.abc import Callable
from functools import partial
from statistics import median
from typing import NamedTuple

from benchmarks import measure
from benchmarks.workloads import JournalWorkloads as Ours, LmdbWorkloads as Bare, webhooks


class Target(NamedTuple):
    """A workload with its limits: the ratio to the baseline's CPU time, and the Python calls per unit."""

    name: str
    workload: Callable[[Ours], measure.Work]
    baseline_name: str
    baseline: Callable[[Bare], measure.Work]
    ratio: float
    calls: int | None = None


TARGETS = (
    Target("effect, 1 caller", Ours.effect, "two commits", Bare.effect, 9, 70),
    Target("effect with an 8 KB request", Ours.effect_with_request, "two commits", Bare.effect, 12, 75),
    Target("effect, 64 threads", Ours.effect_in_threads, "two commits", Bare.effect, 8),
    Target("effect, 512 tasks", Ours.effect_in_tasks, "two commits", Bare.effect, 3.5),
    Target("recover, new effects", Ours.recover_new, "two commits", Bare.effect, 6.5, 60),
    Target("append", Ours.append, "one commit", Bare.append, 9, 35),
    Target("append_all, ascending IDs", Ours.append_ascending, "100 rows per commit", Bare.append_ascending, 7, 5),
    Target("append_all, random IDs", Ours.append_random, "100 rows per commit", Bare.append_random, 9.5, 5),
    Target("append_all, 8 KB webhooks", Ours.append_webhooks, "100 rows per commit", Bare.append_webhooks, 11),
    Target("reuse of a settled effect", Ours.reuse, "get and decode", Bare.reuse, 6, 15),
    Target("read", Ours.read, "scan and decode", Bare.read, 2.2),
    Target("recover, settled effects", Ours.recover_settled, "get and decode", Bare.reuse, 8.5, 15),
    Target("verify, per record", Ours.verify, "scan and decode", Bare.read, 13.5),
)


def select_targets(pattern: str) -> list[Target]:
    """Return the targets whose names match a regular expression. Exit if there are none."""
    if targets := [target for target in TARGETS if re.search(pattern, target.name)]:
        return targets
    raise SystemExit(f"no workload matches {pattern!r}; the names are: {'; '.join(t.name for t in TARGETS)}")


def run(options: measure.Options) -> None:
    """Print each workload's CPU ratio and Python calls."""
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
            cost, calls = costs[target, "journal"], ""
            ratio = measure.ratios(cost, costs[target, "lmdb"])
            if target.calls is not None:
                count = measure.python_calls(*target.workload(ours))
                calls = f"{count:.1f} ({measure.at_most(count, target.calls)})"
            verdict = measure.at_most(median(ratio), target.ratio)
            rows.append(
                [target.name, f"{median(cost) * 1e6:.1f}", target.baseline_name, measure.spread(ratio), verdict, calls]
            )
    measure.print_table(
        "CPU time per effect or operation on tmpfs, and its ratio to bare LMDB in the same round "
        f"({len(costs[targets[0], 'lmdb'])} rounds; lower is better).",
        ["Workload", "CPU µs", "Bare LMDB", "Ratio, min / median / max", "Target", "Python calls"],
        rows,
    )
