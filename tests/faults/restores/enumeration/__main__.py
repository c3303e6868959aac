"""Run all short histories of one effect, and count the verdicts and the operator's decisions."""

import argparse
import fnmatch
import sys
import tempfile
from collections import Counter
from pathlib import Path

import journal
from tests.faults.restores.enumeration.histories import KINDS, LIMITS, VIOLATIONS, explore
from tests.support.migration import ROOT, run_with_release

MODULE = "tests.faults.restores.enumeration"
LIBRARY = Path(journal.__file__).resolve().parents[1]
TMPFS = Path("/dev/shm")


def main() -> int:
    parser = argparse.ArgumentParser(prog=f"python -m {MODULE}", description=__doc__)
    parser.add_argument("--length", type=int, default=4, help="the greatest number of steps")
    parser.add_argument("--kind", default="*", help="a pattern for ROUTE/GUARANTEE/LOOKUP, such as 'job/*/broad'")
    parser.add_argument("--library", choices=["0.6"], help="take the library from the Git history")
    options = parser.parse_args()
    kinds = [kind for kind in KINDS if fnmatch.fnmatch(str(kind), options.kind)]
    if not kinds:
        parser.error(f"no kind matches {options.kind!r}; choose from {', '.join(map(str, KINDS))}")
    if options.library and LIBRARY == ROOT:
        return run_with_release(options.library, MODULE, sys.argv[1:])

    print("library:", LIBRARY)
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
