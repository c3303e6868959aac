"""Runs programs through crashes and restarts, and compares the effects that they performed with their paths."""

from __future__ import annotations

import contextlib
import random
import signal
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from journal import App
from journal.values import JobInfo
from tests.faults.handlers import invariants
from tests.faults.handlers.programs import Program, generate
from tests.faults.handlers.service import Batch, Life

ROOT: Final = Path(__file__).parents[3]
CORRECT: Final = ("completed", "diverged", "timeout around a wait")


@dataclass(frozen=True)
class Result:
    """How a program ended. `verdict` is in `CORRECT`, or names a violation."""

    number: int
    program: Program
    job: JobInfo
    performed: Counter[str]
    verdict: str

    def __str__(self) -> str:
        job = self.job
        return (
            f"program {self.number}: {self.verdict}\n{self.program.source}\n"
            f"performed: {' '.join(self.performed.elements())}\njob: {job.status}, {job.reason}, {job.error}\n"
        )


def run_batch(directory: Path, seed: int, numbers: range, *, checks_path: bool = True) -> list[Result]:
    """Run programs at once. Their service is killed, stopped and killed again, and then runs until they have ended."""
    batch = Batch(str(directory), seed, list(numbers), checks_path)
    batch.ledger.touch()
    source = random.Random(f"{seed}/{numbers}")
    lines = [source.randint(len(numbers), 4 * len(numbers)) for _ in range(3)]
    for life in (Life("kill", lines[0]), Life("stop", lines[1]), Life("kill", lines[2]), Life("none")):
        command = [sys.executable, "-m", "tests.faults.handlers.service", msgspec.json.encode((batch, life)).decode()]
        status = subprocess.run(command, cwd=ROOT, check=False).returncode
        assert status == 0 or (status, life.ending) == (-signal.SIGKILL, "kill")
    violations = invariants.violations(directory)
    assert not violations, "\n".join(violations)

    with contextlib.closing(App(batch.location)) as app:
        assert list(app.journal.verify()) == []
        jobs = {job.id: job for job in app.jobs()}
    ledger, results = batch.read_ledger(), []
    for number in numbers:
        program, job = generate(seed, number), jobs[str(number)]
        performed = Counter(site for name, site, event in ledger.elements() if (name, event) == (job.id, "performed"))
        results.append(Result(number, program, job, performed, _verdict(program, job, performed)))
    return results


def _verdict(program: Program, job: JobInfo, performed: Counter[str]) -> str:
    sites = set(performed)
    paths = [path for path in program.paths if path.allows(sites)]
    if performed.total() > len(sites):
        return "repeated an effect"
    if not paths:
        return "acted on two paths"
    if job.status == "completed":
        is_whole = any(path.required <= sites and not path.raises for path in paths)
        return "completed" if is_whole else "left its path incomplete"
    if "timeout" in program.choices and "had an asyncio timeout running" in str(job.error):
        return "timeout around a wait"
    return "diverged" if job.reason == "diverged" and program.choices else "did not complete"
