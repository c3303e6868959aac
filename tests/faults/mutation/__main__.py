"""Mutate the decision modules and report the mutants that no test kills.

    python -m tests.faults.mutation [MODULE ...]

Each mutant runs in a fork of a process that has collected the tests. Functions are patched in place; module-level
mutants cause a fresh import. The exit status is 1 unless the survivors are exactly those listed in `equivalent.py`.
"""

from __future__ import annotations

import argparse
import ast
import gc
import importlib.machinery
import importlib.util
import inspect
import os
import pathlib
import random
import resource
import shutil
import signal
import sys
from collections.abc import Sequence
from types import CodeType, ModuleType
from typing import Any, Final, NamedTuple

import pytest

from journal.testing.memory import temporary_directory
from tests.faults.mutation.equivalent import EQUIVALENT
from tests.faults.mutation.mutants import Mutant, mutants_of

ROOT: Final = pathlib.Path(__file__).resolve().parents[3]

RECOVERY_TESTS: Final = (
    "contract/test_recover*.py",
    "contract/test_compact.py",
    "contract/test_late_requests.py",
    "contract/test_corruption.py",
)
EFFECT_TESTS: Final = tuple(
    f"contract/test_{name}.py"
    for name in (
        *("effect", "run_effect", "reconcile", "*requests", "resolve_clear", "history_effects"),
        *("recover", "copies", "prune", "logs", "arguments", "concurrency", "effect_races", "runtime"),
    )
)
TESTS: Final = {
    "recovery.decisions": ("unit/test_decisions.py", *EFFECT_TESTS),
    "recovery.intents": RECOVERY_TESTS,
    "recovery.window": RECOVERY_TESTS,
    "recovery.walker": RECOVERY_TESTS,
    "journal._core.recover": (*RECOVERY_TESTS, "contract/test_prune.py", "contract/test_logs.py"),
    "journal._core.effects.ledger": ("unit/test_decisions.py", *EFFECT_TESTS),
    "journal._core.effects.protocol": EFFECT_TESTS,
    "journal._core.maintenance.resolution": (
        "contract/test_resolve_clear.py",
        "contract/test_backup.py",
        "contract/test_prune.py",
        "contract/app/test_admin.py",
        "contract/test_late_requests.py",
    ),
    "journal._core.effects.steps": (
        "contract/test_step.py",
        "contract/test_prune.py",
        "contract/test_readonly.py",
        "contract/app/test_effects.py",
    ),
}
"""The modules to mutate, and patterns for their files in `tests`. The file most likely to kill a mutant comes first."""

CPU_SECONDS_MAX: Final = 60
"""A mutant that uses more CPU time counts as killed."""
SECONDS_MAX: Final = 240
"""The wall-clock limit, for mutants that block."""
DATA_BYTES_MAX: Final = 2**32
"""The memory limit, for mutants that allocate in an infinite loop."""

OPTIONS: Final = (
    *("--override-ini=addopts=", "--import-mode=importlib", "--maxfail=1", "--capture=no", "--timeout=0"),
    "--assert=plain",
    *("-m", "not slow", "-k", "not async and not postgres"),  # These run the same decision modules.
    *("-p", "no:cacheprovider", "-p", "no:terminal", "-p", "no:effect-journal"),
)


class Trial(NamedTuple):
    """A test run of a mutant, or of the unchanged module if `mutant` is `None`."""

    module: str
    mutant: Mutant | None


class MutantLoader(importlib.machinery.SourceFileLoader):
    """Loads a module from a syntax tree."""

    def __init__(self, name: str, path: str, tree: ast.Module) -> None:
        super().__init__(name, path)
        self._tree = tree

    def get_code(self, fullname: str) -> CodeType | None:
        return compile(self._tree, self.path, "exec")


class MutantFinder:
    """Redirects the import of one module to a syntax tree."""

    def __init__(self, name: str, tree: ast.Module) -> None:
        self._name = name
        self._tree = tree

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> Any:
        if name != self._name:
            return None
        return importlib.util.spec_from_loader(name, MutantLoader(name, str(path_of(name)), self._tree))


class Trials:
    """A pytest plugin that forks after collection and runs one trial in each child."""

    def __init__(self, trials: Sequence[Trial], trees: dict[str, ast.Module], jobs: int) -> None:
        self.survived: list[Trial] = []
        self.is_child = False
        self._trials = trials
        self._trees = trees
        self._jobs = jobs

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Fork for each trial. Children return `None`, so that pytest runs their tests."""
        gc.collect()
        gc.freeze()
        running: dict[int, Trial] = {}
        for trial in self._trials:
            if len(running) == self._jobs:
                self._wait_for_child(running)
            # Look this up in the parent. An error in the child would count as a killed mutant.
            name = trial.mutant.function if trial.mutant is not None else ""
            function = function_of(trial.module, name) if name else None
            child = os.fork()
            if not child:
                self.is_child = True
                self._set_up_child(trial, session, function)
                return None
            running[child] = trial
        while running:
            self._wait_for_child(running)
        return True

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, exitstatus: int) -> None:
        """End a child before it cleans up the resources that it shares with its parent."""
        if self.is_child:
            os._exit(exitstatus)

    def _wait_for_child(self, running: dict[int, Trial]) -> None:
        child, status = os.wait()
        trial = running.pop(child)
        shutil.rmtree(child_directory(child), ignore_errors=True)
        if status == 0:
            self.survived.append(trial)

    def _set_up_child(self, trial: Trial, session: pytest.Session, function: Any) -> None:
        os.environ["PYTEST_DEBUG_TEMPROOT"] = str(child_directory(os.getpid()))
        pathlib.Path(os.environ["PYTEST_DEBUG_TEMPROOT"]).mkdir()
        devnull = os.open(os.devnull, os.O_WRONLY)
        os.dup2(devnull, 1)
        os.dup2(devnull, 2)
        signal.alarm(SECONDS_MAX)
        resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS_MAX, CPU_SECONDS_MAX))
        resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
        if trial.mutant is not None:
            trial.mutant.apply()
        tree = self._trees[trial.module]
        # The unchanged module is imported again too, which shows that this alone fails no test.
        if function is None or not replace_code(function, tree):
            finder: Any = MutantFinder(trial.module, tree)
            sys.meta_path.insert(0, finder)
            for name in [name for name in sys.modules if name.startswith(("journal", "recovery", "tests"))]:
                del sys.modules[name]
            # Start a new session, because the fixtures of this one refer to the old modules.
            os._exit(pytest.main([*OPTIONS, *map(str, tests_of(trial.module))]))
        files = tests_of(trial.module)
        session.items = sorted(
            (item for item in session.items if item.path in files), key=lambda item: files.index(item.path)
        )


def child_directory(pid: int) -> pathlib.Path:
    return pathlib.Path(os.environ["PYTEST_DEBUG_TEMPROOT"], str(pid))


def function_of(module: str, name: str) -> Any:
    """Return the unwrapped function with the given qualified name."""
    found: Any = sys.modules[module]
    for part in name.split("."):
        found = vars(found)[part]
    found = found.fget if isinstance(found, property) else found
    return inspect.unwrap(found)


def replace_code(function: Any, tree: ast.Module) -> bool:
    """Replace a function's code with its version in `tree`. Return whether this succeeded."""
    todo = [compile(tree, function.__code__.co_filename, "exec")]
    while todo:
        code = todo.pop()
        if code.co_qualname == function.__code__.co_qualname:
            try:
                function.__code__ = code
            except ValueError:
                return False  # The mutant has different free variables.
            return True
        todo += [part for part in code.co_consts if isinstance(part, CodeType)]
    return False


def path_of(module: str) -> pathlib.Path:
    return ROOT.joinpath(*module.split(".")).with_suffix(".py")


def tests_of(module: str) -> list[pathlib.Path]:
    return [path for pattern in TESTS[module] for path in sorted((ROOT / "tests").glob(pattern))]


def survivors(trials: Sequence[Trial], trees: dict[str, ast.Module], jobs: int) -> list[Trial]:
    plugin = Trials(trials, trees, jobs)
    files = {str(path) for trial in trials for path in tests_of(trial.module)}
    with temporary_directory() as directory:
        os.environ["PYTEST_DEBUG_TEMPROOT"] = str(directory)
        status = pytest.main([*OPTIONS, *sorted(files)], plugins=[plugin])
    assert status == pytest.ExitCode.OK, status
    return plugin.survived


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.mutation", description="Report mutants that no test kills."
    )
    parser.add_argument("modules", nargs="*", metavar="MODULE", help=f"any of {', '.join(TESTS)} (default: all)")
    parser.add_argument("--sample", type=int, metavar="COUNT", help="number of random mutants per module")
    parser.add_argument("--seed", type=int, default=random.randrange(2**32), help="seed for --sample")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="number of parallel processes")
    options = parser.parse_args(arguments)
    if unknown := set(options.modules) - set(TESTS):
        parser.error(f"no tests are known for {', '.join(sorted(unknown))}")
    modules = options.modules or list(TESTS)

    trees = {module: ast.parse(path_of(module).read_text(encoding="utf-8")) for module in modules}
    mutants = {module: mutants_of(trees[module]) for module in modules}
    rng = random.Random(options.seed)
    if options.sample is not None:
        print(f"--seed {options.seed}")
        mutants = {module: rng.sample(found, min(options.sample, len(found))) for module, found in mutants.items()}
    unchanged = [Trial(module, None) for module in modules]
    changed = [Trial(module, mutant) for module in modules for mutant in mutants[module]]
    survived = survivors([*unchanged, *changed], trees, options.jobs)

    problems = 0
    for module in modules:
        print(module)
        if Trial(module, None) not in survived:
            print("  the tests fail without any change")
            problems += 1
            continue
        listed = EQUIVALENT.get(module, {})
        alive = {trial.mutant.name: trial.mutant for trial in survived if trial.module == module and trial.mutant}
        for name, mutant in alive.items():
            if name not in listed:
                print(f"  survived  {path_of(module).relative_to(ROOT)}:{mutant.line}  {name}")
                problems += 1
        tried = {mutant.name for mutant in mutants[module]}
        for name in listed:
            if name not in alive and (name in tried or options.sample is None):
                print(f"  {'killed' if name in tried else 'unknown'}, and listed as equivalent: {name}")
                problems += 1
        print(f"  {len(tried)} mutants, {len(tried) - len(alive)} killed, {len(listed.keys() & alive)} equivalent")
    return min(problems, 1)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
