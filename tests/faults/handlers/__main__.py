"""Run random handlers, print each one that violates an invariant, and count the results."""

import argparse
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.faults.handlers.campaign import CORRECT, Result, run_batch


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.handlers", description=__doc__)
    parser.add_argument("--programs", type=int, default=500)
    parser.add_argument("--seed", type=int, default=0, help="determines the programs, but not their timing")
    parser.add_argument("--batch", type=int, default=50, help="the programs that share a process")
    parser.add_argument("--processes", type=int, default=4, help="the batches that run at once")
    parser.add_argument("--no-check", action="store_true", help="disable the check of a replay's path")
    options = parser.parse_args()

    def run(first: int) -> list[Result]:
        numbers = range(first, min(first + options.batch, options.programs))
        with tempfile.TemporaryDirectory() as directory:
            return run_batch(Path(directory), options.seed, numbers, checks_path=not options.no_check)

    counts: Counter[tuple[str, str]] = Counter()
    with ThreadPoolExecutor(options.processes) as pool:
        for results in pool.map(run, range(0, options.programs, options.batch)):
            for result in results:
                counts["with" if result.program.choices else "without", result.verdict] += 1
                if result.verdict not in CORRECT:
                    print(result, flush=True)
    for (kind, verdict), count in sorted(counts.items()):
        print(f"{count:>6,} {kind} a choice: {verdict}")
    sys.exit(any(verdict not in CORRECT for _, verdict in counts))


if __name__ == "__main__":
    main()
