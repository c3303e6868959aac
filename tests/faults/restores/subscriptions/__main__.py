"""Run all short histories of a subscription, and count the harms and the operator's decisions."""

import argparse
import fnmatch
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.faults.restores.enumeration.__main__ import TMPFS
from tests.faults.restores.subscriptions.histories import DECISIONS, LIMITS, VIOLATIONS, histories, run
from tests.faults.restores.subscriptions.service import KINDS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.faults.restores.subscriptions", description=__doc__)
    parser.add_argument("--length", type=int, default=4, help="the greatest number of steps")
    parser.add_argument("--kind", default="*", help="a pattern for TIMER/ROUTE, such as 'sweep/*'")
    options = parser.parse_args()
    kinds = [kind for kind in KINDS if fnmatch.fnmatch(str(kind), options.kind)]
    if not kinds:
        parser.error(f"no kind matches {options.kind!r}; choose from {', '.join(map(str, KINDS))}")

    directory = TMPFS if TMPFS.is_dir() else Path(tempfile.gettempdir())
    total: Counter[str] = Counter()
    for kind in kinds:
        counts: Counter[str] = Counter()
        for history in histories(options.length):
            result = run(kind, history, directory)
            counts.update(result, histories=1)
            for violation in VIOLATIONS:
                if result[violation]:
                    print(f"  {violation}: {kind}: {history}")
        print(f"{kind}: {describe(counts)}", flush=True)
        total += counts
    print("total:", describe(total))
    return 1 if any(total[violation] for violation in VIOLATIONS) else 0


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{counts[name]} {name}" for name in ("histories", *VIOLATIONS, *LIMITS, *DECISIONS))


if __name__ == "__main__":
    sys.exit(main())
