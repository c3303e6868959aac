"""The CPU time that logging takes if the application has not configured it.

Comparing runs with and without logging would mostly show noise. Instead, a workload's calls to the event log are
recorded and then timed alone.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from statistics import median
from unittest.mock import patch

from benchmarks import measure
from benchmarks.cpu import Target, select_targets
from benchmarks.workloads import JournalWorkloads, webhooks


def run(options: measure.Options) -> None:
    """Print the share of default logging in each workload that logs."""
    targets = select_targets(options.only or ("1 caller" if options.quick else "effect|append"))
    with JournalWorkloads(options.memory / "journal", webhooks(options.webhooks), quick=options.quick) as workloads:
        cases = {}
        for target in targets:
            cases[target, "total"] = partial(measure.cpu_seconds, target.workload, workloads)
            cases[target, "log"] = partial(measure.cpu_seconds, _record_log_calls(workloads, target))
        costs = measure.in_rounds(cases, options.duration(4))
    rows = []
    for target in targets:
        percent = [100 * ratio for ratio in measure.ratios(costs[target, "log"], costs[target, "total"])]
        rows.append([target.name, measure.spread(percent), measure.at_most(median(percent), 5)])
    measure.print_table(
        "CPU time of default logging as a share of each workload. The logging calls are replayed and timed alone.",
        ["Workload", "Percent, min / median / max", "Target"],
        rows,
    )


def _record_log_calls(workloads: JournalWorkloads, target: Target) -> Callable[[], measure.Work]:
    units, work = target.workload(workloads)
    handles = [j._handle for j in workloads.journals.values()]  # noqa: SLF001 - the event log is private
    with ExitStack() as stack:
        spies = {handle.log: stack.enter_context(patch.object(handle, "log", wraps=handle.log)) for handle in handles}
        work()
    calls = [
        partial(getattr(log, name), *args, **fields)
        for log, spy in spies.items()
        for name, args, fields in spy.method_calls
    ]
    return lambda: (units, lambda: [call() for call in calls])
