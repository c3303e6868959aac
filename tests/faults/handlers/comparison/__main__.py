"""Run random handlers with and without the journal, print each one that differs or is parked, and count the results."""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from journal.testing.memory import temporary_directory
from tests.faults.handlers.comparison.campaign import CORRECT, Result, run_batch
from tests.faults.handlers.comparison.loops import LOOPS


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.handlers.comparison", description=__doc__)
    parser.add_argument("--programs", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0, help="determines the programs, but not their faults and timing")
    parser.add_argument("--first", type=int, default=0, help="the number of the first program")
    parser.add_argument("--batch", type=int, default=100, help="the programs that share a process")
    parser.add_argument("--processes", type=int, default=4, help="the batches that run at once")
    parser.add_argument("--loop", choices=LOOPS, default="background", help="the event loop of the async handlers")
    options = parser.parse_args()
    numbers = range(options.first, options.first + options.programs)

    def run(start: int) -> list[Result]:
        with temporary_directory() as directory:
            return run_batch(directory, options.seed, numbers[start : start + options.batch], loop=options.loop)

    verdicts: Counter[str] = Counter()
    totals: Counter[str] = Counter()
    with ThreadPoolExecutor(options.processes) as pool:
        for results in pool.map(run, range(0, options.programs, options.batch)):
            for result in results:
                verdicts[result.verdict] += 1
                totals["effects"] += sum(map(len, result.as_job.calls.values()))
                totals["published values"] += sum(map(len, result.as_job.published.values()))
                totals["executions"] += len(result.processes)
                totals["jobs that ran in several processes"] += len(set(result.processes)) > 1
                totals["programs with equal calls in concurrent branches"] += result.program.shares_calls
                if result.verdict not in CORRECT or result.job.status == "parked":
                    print(result, flush=True)
    for name, count in [*totals.items(), *verdicts.most_common()]:
        print(f"{count:>7,} {name}")
    sys.exit(any(verdict not in CORRECT for verdict in verdicts))


if __name__ == "__main__":
    main()
