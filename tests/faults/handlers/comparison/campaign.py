"""Runs each program once as plain Python and once as a job, and compares the provider's calls and the results."""

from __future__ import annotations

import asyncio
import contextlib
import random
import signal
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import msgspec

from journal import App, EffectFailedError
from journal.admin import Admin
from journal.errors import JobFailedError, JobParkedError
from journal.values import JobInfo
from tests.faults.handlers import invariants
from tests.faults.handlers.comparison.programs import ERRORS, Program, generate
from tests.faults.handlers.comparison.provider import FUNCTIONS, Declined, Provider
from tests.faults.handlers.comparison.service import Batch, Life

ROOT: Final = Path(__file__).parents[4]
SWAPPED: Final = "parked as diverged after a race between equal calls"
"""A documented limit."""
CORRECT: Final = ("same calls and result", "same calls and exception", SWAPPED)


@dataclass(frozen=True)
class Run:
    """The effects and published values of each branch, and the program's result or the name of its exception."""

    calls: dict[str, list[str]]
    outcome: list[int] | str | None
    published: dict[str, list[Any]]

    def __str__(self) -> str:
        branches = [f"  {who}: {', '.join(calls)}" for who, calls in self.calls.items()]
        return "\n".join([str(self.outcome), *branches, f"  published: {self.published}"])

    def starts_with(self, other: Run) -> bool:
        """Return whether each branch of the other run has made the first calls of this one, and no others."""
        for who, calls in other.calls.items():
            expected = self.calls.get(who, [])
            if Counter(calls) - Counter(expected) or (not who.endswith("/all") and calls != expected[: len(calls)]):
                return False
        return True


@dataclass(frozen=True)
class Result:
    """Both runs of a program. `processes` has the ID of the process in which each execution of the job started."""

    seed: int
    program: Program
    job: JobInfo
    as_python: Run
    as_job: Run
    processes: list[str]

    @property
    def verdict(self) -> str:
        """One of `CORRECT`, or the name of a violation."""
        job = self.job
        if not self.as_python.starts_with(self.as_job):
            return "other calls"
        if job.status == "parked":
            return SWAPPED if job.reason == "diverged" and self.program.can_swap_calls else f"parked as {job.reason}"
        if job.status not in ("completed", "failed"):
            return f"still {job.status}"
        if self.as_job.calls != self.as_python.calls:
            return "fewer calls"
        if self.as_job.published != self.as_python.published:
            return "other published values"
        if self.as_job.outcome != self.as_python.outcome:
            return "another result"
        return "same calls and result" if job.status == "completed" else "same calls and exception"

    def __str__(self) -> str:
        job = self.job
        return (
            f"program {job.id} of seed {self.seed}: {self.verdict}\n{self.program.source}\n"
            f"as plain Python: {self.as_python}\nas a job: {self.as_job}\njob: {job.status}, {job.reason}, "
            f"{job.error}\n"
        )


def run_as_python(program: Program, job: str) -> Run:
    """Run a program without the journal, without transient failures, and without waiting for its durable sleeps."""
    provider = Provider()
    published: dict[str, list[Any]] = {}

    def publish(name: str, value: Any) -> None:
        published.setdefault(name, []).append(value)

    async def publish_async(name: str, value: Any) -> None:
        await asyncio.sleep(0)
        publish(name, value)

    def twins(name: str) -> dict[str, Any]:
        def plain(who: str, value: int | str) -> int | str:
            try:
                return provider.call(name, who, value)
            except Declined:
                raise EffectFailedError(name, "Declined") from None

        async def coroutine(who: str, value: int | str) -> int | str:
            await asyncio.sleep(0)
            return plain(who, value)

        return {name: plain, f"{name}_async": coroutine}

    names: dict[str, Any] = {
        "app": SimpleNamespace(
            sleep=lambda *_: None, sleep_async=lambda *_: asyncio.sleep(0), publish=publish, publish_async=publish_async
        )
    }
    for name in FUNCTIONS:
        names |= twins(name)

    def submit(who: str, **_: str) -> SimpleNamespace:
        result = names["charge"](who, 1)
        return SimpleNamespace(result=lambda: result, result_async=lambda: asyncio.sleep(0, result))

    names["invoice"] = SimpleNamespace(submit=submit, submit_async=lambda who, **_: asyncio.sleep(0, submit(who)))
    handle = program.load(names)
    try:
        outcome = asyncio.run(handle(job)) if program.is_async else handle(job)
    except ERRORS as error:
        outcome = type(error).__name__
    return Run(provider.calls(job), outcome, published)


def follow_all(app: App, jobs: list[JobInfo]) -> dict[str, dict[str, list[Any]]]:
    """Return what a follower of each name gets, by the job's ID."""

    def never_run(job: str) -> Any:
        raise AssertionError(job)

    handlers = {name: app.handler(name=name)(never_run) for name in {job.handler for job in jobs}}
    published: dict[str, dict[str, list[Any]]] = {job.id: {} for job in jobs}
    for job in jobs:
        for name in Admin(app.journal).job(job.handler, job.id).published:
            with contextlib.suppress(JobFailedError, JobParkedError, TimeoutError):
                for value in handlers[job.handler].job(job.id).follow(name, timeout=0):
                    published[job.id].setdefault(name, []).append(value)
    return published


def run_batch(
    directory: Path,
    seed: int,
    numbers: range,
    *,
    url: str | None = None,
    has_bug: bool = False,
    loop: str = "background",
) -> list[Result]:
    """Run programs at once. Their service is killed, stopped and killed again, and then runs until they have ended."""
    batch = Batch(str(directory), url or str(directory / "journal"), seed, list(numbers), has_bug, loop)
    source = random.Random(f"{seed}/{numbers}")
    points = [source.randint(4 * len(numbers), 20 * len(numbers)) for _ in range(3)]
    for life in (Life("kill", points[0]), Life("stop", points[1]), Life("kill", points[2]), Life("none")):
        command = [sys.executable, "-m", Batch.__module__, msgspec.json.encode((batch, life)).decode()]
        status = subprocess.run(command, cwd=ROOT, check=False).returncode
        assert status == 0 or (status, life.ending) == (-signal.SIGKILL, "kill")
    violations = invariants.violations(directory)
    assert not violations, "\n".join(violations)

    with contextlib.closing(App(batch.location)) as app:
        assert list(app.journal.verify()) == []
        jobs = {job.id: job for job in app.jobs()}
        published = follow_all(app, list(jobs.values()))
    provider = Provider(batch.read_ledger())
    executions = [line.split() for line in batch.executions.read_text().splitlines()]
    results = []
    for number in numbers:
        program, job = generate(seed, number), jobs[str(number)]
        outcome = job.result
        if job.status == "failed" and job.error:
            outcome = "EffectFailedError" if " the call " in job.error else job.error.partition(":")[0]
        as_job = Run(provider.calls(job.id), outcome, published[job.id])
        processes = [process for name, process in executions if name == job.id]
        results.append(Result(seed, program, job, run_as_python(program, job.id), as_job, processes))
    return results
