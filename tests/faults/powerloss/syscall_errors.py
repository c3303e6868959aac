"""Make one system call fail while a service runs, then check the journal.

`python -m tests.faults.powerloss.syscall_errors` tries each call with each error. The service continues with the same
handle if it can, and reopens the journal otherwise.
"""

from __future__ import annotations

import functools
import logging
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import msgspec

import journal
from journal.testing.memory import temporary_directory
from tests.faults.powerloss.checker import Checker, Expectations
from tests.faults.powerloss.commands import KEYS
from tests.faults.powerloss.explore import JOURNAL
from tests.faults.powerloss.providers import Providers
from tests.faults.powerloss.tags import BY_KIND
from tests.faults.powerloss.trace import MARKS, Mark, mark, read_events, record
from tests.faults.powerloss.workload import Service
from tests.support.provider import KINDS

CALLS: Final = ("pwrite64", "writev", "fdatasync", "fsync", "fallocate", "rename", "linkat", "mkdir")
ERRORS: Final = ("error=EIO", "error=ENOSPC", "error=EDQUOT", "error=EINTR", "retval=7")
"""`retval=7` simulates a short write, or an invalid result for the other calls."""
ATTEMPTS_MAX: Final = 4
EXPECTED_ERRORS: Final = (
    journal.errors.JournalFullError,
    journal.errors.JournalClosedError,
    journal.errors.CommitFailedError,
    OSError,
)


class Failure(msgspec.Struct, frozen=True):
    """An error to inject into the `count`-th call of a system call."""

    call: str
    error: str
    count: int

    def __str__(self) -> str:
        return f"{self.call}:{self.error}:when={self.count}"


class Outcome(msgspec.Struct):
    """The trace line of the failed call (empty if it was not reached), the errors raised and any violations."""

    injected: str
    rejections: Counter[str]
    violations: list[str]


def serve(directory: Path, emit: Callable[..., None]) -> None:
    """Run the workload to completion, reopening the journal after errors."""
    providers = Providers(lambda key: emit("called", key))
    for attempt in range(ATTEMPTS_MAX):
        try:
            with journal.open(directory, create=True, tags=[BY_KIND], grace=0) as j:
                emit("opened")
                service = Service(j, providers, emit, runs_first=False)
                _attempt(emit, functools.partial(service.append, "first", kind="queryable"))
                _attempt(emit, service.build_tag)
                _attempt(emit, functools.partial(service.transfer, "rent"))
                _attempt(emit, functools.partial(service.pay, KEYS[0]))
                for kind in KINDS:
                    _attempt(emit, functools.partial(service.work, kind))
                _attempt(emit, service.quote)
                service.append("one", "two", kind="authoritative")
                service.recover()
                if recovered := j.cursor("recovered"):  # 0 if saving the cursor failed.
                    j.store.compact("orders", recovered)
                j.store.vacuum()
                service.work("last", kind="deduplicating")
                return
        except EXPECTED_ERRORS as error:
            assert attempt < ATTEMPTS_MAX - 1, "one failure caused repeated restarts"
            emit("rejected", type(error).__name__)


def _attempt(emit: Callable[..., None], call: Callable[[], object]) -> None:
    """Make a call, and record errors after which the handle may still be usable."""
    try:
        call()
    except (journal.errors.JournalFullError, journal.errors.CommitFailedError) as error:
        emit("rejected", type(error).__name__)


def run_with_failure(failure: Failure) -> Outcome:
    """Run the service with one injected failure and check the journal against its acknowledgements."""
    with temporary_directory() as directory:
        log = directory / "log"
        calls = ",".join({"write", failure.call})
        command = [sys.executable, "-m", "tests.faults.powerloss.syscall_errors", str(directory / JOURNAL)]
        violations = []
        try:
            record(command, log, calls=calls, inject=str(failure))
        except subprocess.CalledProcessError:
            violations.append("the service raised an unexpected exception; see its traceback")
        expectations, errors = read_marks(log)
        violations += Checker(directory / JOURNAL).violations(expectations)
        injected = next((line for line in log.read_text().splitlines() if "(INJECTED)" in line), "")
        return Outcome(injected, Counter(errors), violations)


def read_marks(log: Path) -> tuple[Expectations, list[str]]:
    """Return what the traced service may expect to be stored, and the errors that it got."""
    expectations = Expectations()
    errors = []
    for event in read_events(log, log.with_name("nothing")):
        if isinstance(event.action, Mark) and event.has_ended:
            expectations.apply(event.action)
            if event.action.fields[0] == "rejected":
                errors.append(event.action.fields[1])
    return expectations, errors


def all_failures(calls: tuple[str, ...] = CALLS) -> Iterator[tuple[Failure, Outcome]]:
    """Inject each error into each call in turn."""
    for call in calls:
        for error in ERRORS:
            count = 0
            outcome = None
            while outcome is None or outcome.injected:
                count += 1
                failure = Failure(call, error, count)
                outcome = run_with_failure(failure)
                if outcome.injected:
                    yield failure, outcome


def main() -> int:
    tried = failed = 0
    for failure, outcome in all_failures():
        tried += 1
        failed += bool(outcome.violations)
        print(f"{failure}: {dict(outcome.rejections)}", *outcome.violations, sep="\n  ", flush=True)
    print(f"{tried} failures, {failed} with violations")
    return min(failed, 1)


if __name__ == "__main__":
    if len(sys.argv) == 1:
        sys.exit(main())
    logging.getLogger("journal").setLevel(logging.CRITICAL)
    serve(Path(sys.argv[1]), functools.partial(mark, os.open(MARKS, os.O_WRONLY)))
