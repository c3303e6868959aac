"""Run all short histories of one effect, and count the verdicts and the operator's decisions."""

import argparse
import fnmatch
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.faults.operations.restores.enumeration.histories import KINDS, LIMITS, VIOLATIONS, explore

TMPFS = Path("/dev/shm")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.operations.restores.enumeration", description=__doc__)
    parser.add_argument("--length", type=int, default=4, help="the greatest number of steps")
    parser.add_argument("--kind", default="*", help="a pattern for ROUTE/GUARANTEE/LOOKUP, such as 'saga/*/broad'")
    options = parser.parse_args()
    kinds = [kind for kind in KINDS if fnmatch.fnmatch(str(kind), options.kind)]
    if not kinds:
        parser.error(f"no kind matches {options.kind!r}; choose from {', '.join(map(str, KINDS))}")

    directory = TMPFS if TMPFS.is_dir() else Path(tempfile.gettempdir())
    total: Counter[str] = Counter()
    for kind in kinds:
        counts: Counter[str] = Counter()
        for result in explore(kind, options.length, directory):
            counts.update({"histories": 1, "decisions": result.decisions, result.verdict: 1})
            if result.verdict in VIOLATIONS:
                print(f"  {result.verdict}: {kind}:", *result.history)
        print(f"{kind}: {describe(counts)}", flush=True)
        total += counts
    print("total:", describe(total))
    return 1 if any(total[violation] for violation in VIOLATIONS) else 0


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[name]} {name}" for name in ("histories", *VIOLATIONS, *LIMITS, "decisions"))


if __name__ == "__main__":
    sys.exit(main())
