"""Runs tests on mutants, each in a fork of a process that has collected the tests.

Functions are patched in place. A mutant at module level causes a fresh import.
"""

from __future__ import annotations

import ast
import contextlib
import gc
import importlib.machinery
import importlib.util
import inspect
import json
import os
import pathlib
import resource
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from types import CodeType, ModuleType
from typing import Any, Final, NamedTuple

import coverage
import pytest

from tests.faults.mutation.mutants import Mutant
from tests.faults.mutation.reach import Reach
from tests.faults.mutation.targets import path_of
from tests.support.postgres import ROOT_VARIABLE

HANG_SECONDS: Final = 15
"""A mutant counts as killed if one test takes this long, plus `SLOWDOWN_MAX` times its usual duration."""
SPIN_SECONDS: Final = 3
"""The same for CPU time."""
SLOWDOWN_MAX: Final = 10
IMPORT_SECONDS: Final = 120
"""The limit for a fresh import."""
DATA_BYTES_MAX: Final = 2**32
"""The memory limit, for mutants that allocate in an infinite loop."""

OPTIONS: Final = (
    *("--override-ini=addopts=", "--import-mode=importlib", "--capture=no", "--timeout=0", "--assert=plain"),
    *("-m", "not slow", "-p", "no:cacheprovider", "-p", "no:terminal"),
    *("-p", "no:effect-journal", "-p", "no:langsmith_plugin", "-p", "no:django"),
)


class Trial(NamedTuple):
    """A test run of a mutant, or of the unchanged module if `mutant` is `None`."""

    module: str
    mutant: Mutant | None


class Trials:
    """A pytest plugin that records which tests reach which lines, and then runs one trial in each child.

    `report` is called with each trial and what has killed it, or `None` if it has survived. `seconds` bounds the usual
    duration of the tests of one trial.
    """

    def __init__(
        self,
        trials: Sequence[Trial],
        trees: dict[str, ast.Module],
        report: Callable[[Trial, str | None], None],
        *,
        directory: pathlib.Path,
        jobs: int,
        seconds: float,
    ) -> None:
        self._trials = trials
        self._trees = trees
        self._report = report
        self._directory = directory
        self._jobs = jobs
        self._seconds = seconds
        self._running: dict[int, Trial] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise SystemExit("the tests could not be collected")
        gc.collect()
        gc.freeze()
        try:
            reach = self._record(session)
            for trial in self._trials:
                self._wait_until_running(self._jobs - 1)
                self._start(trial, session, reach)
            self._wait_until_running(0)
        finally:
            for child in self._running:
                _kill_group(child)
        return True

    def _record(self, session: pytest.Session) -> Reach:
        file = self._directory / "reach.json"
        child = self._fork(partial(_record_reach, session, list(self._trees), file))
        if failure := self._failure(*os.waitpid(child, 0)):
            raise SystemExit(f"the tests fail without any change: {failure}")
        reach = Reach(*json.loads(file.read_text()))
        for test in reach.failed:
            print(f"left out, because it fails without any change: {test}", flush=True)
        usable = reach.seconds.keys() - reach.failed
        for module, lines in reach.lines.items():
            reach.lines[module] = {int(line): sorted(usable.intersection(tests)) for line, tests in lines.items()}
        return reach

    def _start(self, trial: Trial, session: pytest.Session, reach: Reach) -> None:
        # Look these up in the parent. An error in the child would count as a killed mutant.
        mutant, function, line = trial.mutant, None, None
        if mutant is not None and mutant.function:
            function, line = function_of(trial.module, mutant.function), mutant.line
        tests = {test: reach.seconds[test] for test in reach.tests_for(trial.module, line, self._seconds)}
        child = self._fork(partial(_run_trial, trial, self._trees[trial.module], function, session, tests))
        self._running[child] = trial

    def _fork(self, work: Callable[[], None]) -> int:
        """Run `work` in a child, which ends without cleaning up the resources that it shares with its parent."""
        if child := os.fork():
            return child
        try:
            os.setpgid(0, 0)
            directory = self._directory / str(os.getpid())
            directory.mkdir()
            os.environ["PYTEST_DEBUG_TEMPROOT"] = str(directory)
            devnull = os.open(os.devnull, os.O_WRONLY)
            os.dup2(devnull, 1)
            os.dup2(devnull, 2)
            resource.setrlimit(resource.RLIMIT_DATA, (DATA_BYTES_MAX, DATA_BYTES_MAX))
            _note("the import")
            work()
            os._exit(0)
        finally:
            os._exit(1)

    def _wait_until_running(self, count: int) -> None:
        while len(self._running) > count:
            child, status = os.wait()
            if child in self._running:
                self._report(self._running.pop(child), self._failure(child, status))

    def _failure(self, child: int, status: int) -> str | None:
        """Clean up after a child. Return the test in which it failed, if it did."""
        _kill_group(child)
        directory = self._directory / str(child)
        test = (directory / "current").read_text()
        shutil.rmtree(directory, ignore_errors=True)
        if os.WIFSIGNALED(status):
            return f"{test} ({signal.Signals(os.WTERMSIG(status)).name})"
        return test if status else None


def _kill_group(child: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child, signal.SIGKILL)


# The rest runs in the children.


def _note(activity: str) -> None:
    pathlib.Path(os.environ["PYTEST_DEBUG_TEMPROOT"], "current").write_text(activity)


class _Tests:
    """A pytest plugin that runs some tests in order, and ends the process at the first failure or hang.

    Attributes:
        seconds: The usual duration of each test, by node ID. It is replaced by the measured one.
    """

    def __init__(self, seconds: dict[str, float], on_start: Callable[[str], object] = lambda _: None) -> None:
        self.seconds = seconds
        self._on_start = on_start

    def run(self, session: pytest.Session) -> None:
        session.config.pluginmanager.register(self)
        self.pytest_runtestloop(session)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        by_id = {item.nodeid: item for item in session.items}
        items = [by_id[test] for test in self.seconds]
        for item, following in zip(items, [*items[1:], None], strict=False):
            _note(item.nodeid)
            self._on_start(item.nodeid)
            allowance, started_at = SLOWDOWN_MAX * self.seconds[item.nodeid], time.monotonic()
            signal.setitimer(signal.ITIMER_REAL, HANG_SECONDS + allowance)
            signal.setitimer(signal.ITIMER_PROF, SPIN_SECONDS + allowance)
            session.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            self.seconds[item.nodeid] = time.monotonic() - started_at
        return True

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
        if call.excinfo is not None and not call.excinfo.errisinstance(pytest.skip.Exception):
            self.fail(item.nodeid)
        return (yield)

    def fail(self, test: str) -> None:
        os._exit(1)


class _FirstTests(_Tests):
    """Runs the tests on unchanged code. A test that fails is noted, so that no mutant meets it."""

    def __init__(self, seconds: dict[str, float], on_start: Callable[[str], object]) -> None:
        super().__init__(seconds, on_start)
        self.failed: list[str] = []

    def fail(self, test: str) -> None:
        self.failed.append(test)


def _record_reach(session: pytest.Session, modules: list[str], file: pathlib.Path) -> None:
    paths = {module: str(path_of(module)) for module in modules}
    tracer = coverage.Coverage(data_file=None, config_file=False, include=list(paths.values()))
    tests = _FirstTests({item.nodeid: HANG_SECONDS for item in session.items}, tracer.switch_context)
    with tracer.collect():
        tests.run(session)
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.setitimer(signal.ITIMER_PROF, 0)
    data = tracer.get_data()
    lines = {module: data.contexts_by_lineno(path) for module, path in paths.items()}
    file.write_text(json.dumps(Reach(tests.seconds, lines, tests.failed)))


def _run_trial(trial: Trial, tree: ast.Module, function: Any, session: pytest.Session, tests: dict[str, float]) -> None:
    if trial.mutant is not None:
        trial.mutant.apply()
    if function is not None and replace_code(function, tree):
        _Tests(tests).run(session)
    elif tests:
        _import_and_run(trial.module, tree, session, tests)


def _import_and_run(module: str, tree: ast.Module, session: pytest.Session, tests: dict[str, float]) -> None:
    """Start a new session, because the fixtures of this one refer to the old modules."""
    signal.alarm(IMPORT_SECONDS)
    server = pathlib.Path(os.environ[ROOT_VARIABLE], "url")
    if server.exists():
        os.environ["JOURNAL_TEST_POSTGRES"] = server.read_text()
    finder: Any = MutantFinder(module, tree)
    sys.meta_path.insert(0, finder)
    for name in [name for name in sys.modules if name.startswith(("journal", "recovery", "tests"))]:
        del sys.modules[name]
    files = {str(item.path) for item in session.items if item.nodeid in tests}
    os._exit(pytest.main([*OPTIONS, *sorted(files)], plugins=[_Tests(tests)]))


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
