"""Mutate the decision modules and the job layer, and report the mutants that no test kills.

    python -m tests.faults.mutation [MODULE_OR_PACKAGE ...]

The default tests first run on unchanged code, which shows the lines that each of them reaches. A mutant then meets only
the tests that reach its line. The exit status is 1 unless the survivors are exactly those listed in `equivalent.py`.
"""

from __future__ import annotations

import argparse
import ast
import math
import os
import pathlib
import random
import sys
from collections import Counter

import pytest

from journal.testing.memory import temporary_directory
from tests.faults.mutation.equivalent import EQUIVALENT
from tests.faults.mutation.mutants import mutants_of
from tests.faults.mutation.targets import ROOT, TESTS, path_of, tests_of
from tests.faults.mutation.trials import OPTIONS, Trial, Trials


class Report:
    """Prints a line for each trial, and counts the outcomes."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()

    def __call__(self, trial: Trial, killer: str | None) -> None:
        if trial.mutant is None:
            if killer is not None:
                raise SystemExit(f"{trial.module} fails without any change: {killer}")
            return
        is_listed = trial.mutant.name in EQUIVALENT.get(trial.module, {})
        if killer is None:
            outcome = "equivalent" if is_listed else "survived"
        else:
            outcome = "killed although listed" if is_listed else "killed"
        self.counts[outcome] += 1
        place = f"{path_of(trial.module).relative_to(ROOT)}:{trial.mutant.line}"
        print(outcome, place, trial.mutant.name, killer or "", sep="\t", flush=True)


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.mutation", description="Report mutants that no test kills."
    )
    parser.add_argument("targets", nargs="*", metavar="MODULE", help="a module of targets.py, or its package")
    parser.add_argument("--sample", type=int, metavar="COUNT", help="number of random mutants from all of the modules")
    parser.add_argument("--seed", type=int, default=random.randrange(2**32), help="seed for --sample")
    parser.add_argument(
        "--retry", type=pathlib.Path, metavar="FILE", help="try only the survivors of an earlier output"
    )
    parser.add_argument("--seconds", type=float, default=math.inf, help="most seconds of tests per mutant")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="number of parallel processes")
    parser.add_argument("-k", default="", metavar="EXPRESSION", help="use only the tests that match, as in pytest")
    options = parser.parse_args(arguments)
    options.modules = [] if options.targets else list(TESTS)
    for target in options.targets:
        modules = [module for module in TESTS if f"{module}.".startswith(f"{target}.")]
        if not modules:
            parser.error(f"no tests are known for {target}")
        options.modules += modules
    return options


def earlier_survivors(trials: list[Trial], output: str) -> list[Trial]:
    """Return the trials whose mutants have survived in an output of this program. Their lines may have moved."""
    rows = [line.split("\t") for line in output.splitlines() if line.startswith("survived\t")]
    survivors = {(ROOT / place.partition(":")[0], name) for _, place, name, *_ in rows}
    return [trial for trial in trials if trial.mutant and (path_of(trial.module), trial.mutant.name) in survivors]


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    trees = {module: ast.parse(path_of(module).read_text(encoding="utf-8")) for module in options.modules}
    trials = [Trial(module, mutant) for module, tree in trees.items() for mutant in mutants_of(tree)]
    known = {(trial.module, trial.mutant.name) for trial in trials if trial.mutant}
    unknown = [name for module in trees for name in EQUIVALENT.get(module, {}) if (module, name) not in known]
    for name in unknown:
        print(f"unknown, but listed as equivalent: {name}")
    if options.retry is not None:
        trials = earlier_survivors(trials, options.retry.read_text(encoding="utf-8"))
    if options.sample is not None:
        print(f"--seed {options.seed}", flush=True)
        trials = random.Random(options.seed).sample(trials, min(options.sample, len(trials)))
    # One module of each group is imported again unchanged, which shows that this and the time limits fail no test.
    controls = {TESTS[trial.module]: Trial(trial.module, None) for trial in trials}

    report = Report()
    files = sorted({str(path) for trial in trials for path in tests_of(trial.module)})
    with temporary_directory() as directory:
        limits = {"jobs": options.jobs, "seconds": options.seconds}
        plugin = Trials([*controls.values(), *trials], trees, report, directory=directory, **limits)
        status = pytest.main([*OPTIONS, "-k", options.k, *files], plugins=[plugin])
    print(f"{len(trials)} mutants", *(f"{count} {outcome}" for outcome, count in report.counts.items()), sep=", ")
    return int(bool(status or unknown or report.counts.keys() - {"killed", "equivalent"}))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
