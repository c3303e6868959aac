"""Kill, suspend and restart processes that share a journal, then check the invariants.

    python -m tests.faults.chaos.soak.campaign --seconds 600 --seed 1

The seed determines all random choices, but not how the processes interleave. See `roles.py` for the workloads.
"""

import argparse
import contextlib
import logging
import os
import pathlib
import random
import shutil
import tempfile
import time
from collections import Counter
from typing import Final

import msgspec

import journal
from journal import Committed
from journal.values import EffectEvent, EffectRecord
from tests.faults.chaos.soak.roles import SoakWorkspace, run_role
from tests.faults.crash.support.service import lmdb_of
from tests.support.processes import KILLED, ForkServer, Process, Processes
from tests.support.threads import wait_until

PROCESS_COUNTS: Final = {"worker": 2, "tasks": 2, "recoverer": 2, "reader": 2}

PAUSE_SECONDS_MAX: Final = 0.3
"""The maximum interval between two kills or suspensions."""

STOP_SECONDS_MAX: Final = 3.0
"""The maximum length of a suspension. It exceeds the `wait_timeout` of the other processes."""

STOP_SHARE: Final = 0.4
"""The fraction of victims that are suspended instead of killed."""

NICENESS: Final = 10
"""The workers saturate the CPU, so they run at low priority."""

FILE_FACTOR_MAX: Final = 3
FILE_SLACK_BYTES: Final = 256 * 1024 * 1024
"""Bounds on the file size relative to a compacted copy. A suspended or killed reader delays the reuse of pages."""


class Supervised:
    """A process that is restarted each time it is killed."""

    def __init__(self, processes: Processes, workspace: SoakWorkspace, role: str, slot: str) -> None:
        self._processes = processes
        self._workspace = workspace
        self._role = role
        self._slot = slot
        self._generation = 0
        self._process: Process[None] | None = None
        self.resumes_at: float | None = None

    def start(self, seed: int) -> None:
        self._generation += 1
        name = f"{self._slot} {self._generation}"
        self._process = self._processes.start(run_role, self._workspace, self._role, name, seed)
        os.setpriority(os.PRIO_PROCESS, self._process.pid, NICENESS)

    def check(self) -> None:
        """Raise if the process has exited on its own."""
        assert self._process is not None
        if self._process.exits_within(0):
            self._process.value()
            raise AssertionError(f"{self._slot} exited early")

    def kill(self) -> None:
        assert self._process is not None
        self.resumes_at = None
        self.check()
        assert self._process.kill() == KILLED
        self._processes.release(self._process)

    def stop(self, until: float) -> None:
        assert self._process is not None
        self._process.stop()
        self.resumes_at = until

    def resume(self) -> None:
        assert self._process is not None
        self.resumes_at = None
        self._process.resume()

    def finish(self) -> None:
        assert self._process is not None
        if self.resumes_at is not None:
            self.resume()
        self._process.value()


def inject_faults(processes: Processes, workspace: SoakWorkspace, seconds: float, seed: int) -> Counter[str]:
    """Run the processes for `seconds`, killing and suspending them at random. Return the count of each action."""
    rng = random.Random(seed)
    done: Counter[str] = Counter()
    children = [
        Supervised(processes, workspace, role, f"{role}-{n}")
        for role, count in PROCESS_COUNTS.items()
        for n in range(count)
    ]
    for child in children:
        child.start(rng.randrange(1 << 30))
    end = time.monotonic() + seconds
    while (now := time.monotonic()) < end:
        for child in children:
            child.check()
            if child.resumes_at is not None and child.resumes_at <= now:
                child.resume()
        victim = rng.choice(children)
        if rng.random() >= STOP_SHARE:
            done["killed while suspended" if victim.resumes_at else "killed"] += 1
            victim.kill()
            victim.start(rng.randrange(1 << 30))
        elif victim.resumes_at is None:
            done["stopped"] += 1
            victim.stop(now + rng.uniform(0, STOP_SECONDS_MAX))
        time.sleep(rng.uniform(0, PAUSE_SECONDS_MAX))
    for child in children:
        if child.resumes_at is not None:
            child.resume()
    # In a short run, a reader may have been suspended or waiting for the CPU until now.
    wait_until(lambda: all(any(workspace.results(f"reader-{n}").read()) for n in range(PROCESS_COUNTS["reader"])))
    workspace.end()
    for child in children:
        child.finish()
    return done


class FinalState(msgspec.Struct, frozen=True):
    """The contents of the journal after all processes have exited."""

    recovery: dict[str, int]
    stopped: str | None
    head: int
    operations: list[Committed]
    records: dict[str, EffectRecord]
    events: list[EffectEvent]
    findings: list[str]
    file_bytes: int
    live_bytes: int


def inspect_journal(workspace: SoakWorkspace) -> FinalState:
    """Recover from position 0 and read the whole journal."""
    with workspace.open() as j:
        settled = j.recover(intents=workspace.intents, on_uncertain="continue")
        records = {repr(record.key): record for record in j.effects()}
        return FinalState(
            recovery={"ran": settled.ran, "reconciled": settled.reconciled, "reused": settled.reused},
            stopped=str(settled.stopped) if settled.stopped else None,
            head=int(j.head()),
            operations=list(j.read()),
            records=records,
            events=[event for record in records.values() for event in j.history(record.key)],
            findings=[repr(finding) for finding in j.verify()],
            file_bytes=j.stats().file_bytes,
            live_bytes=compacted_bytes(j, workspace.root / "compacted"),
        )


def compacted_bytes(j: journal.Journal, directory: pathlib.Path) -> int:
    """Return the size of the data file without its free pages."""
    directory.mkdir()
    lmdb_of(j).copy(str(directory), compact=True)
    size = (directory / "data.mdb").stat().st_size
    shutil.rmtree(directory)
    return size


def check(workspace: SoakWorkspace, found: FinalState) -> None:
    assert found.findings == []
    assert found.stopped is None
    check_log(found)
    check_effects(workspace, found)
    check_acknowledged(workspace, found)
    check_readers(workspace, found)
    assert found.file_bytes <= FILE_FACTOR_MAX * found.live_bytes + FILE_SLACK_BYTES, "the file grew without bound"


def check_log(found: FinalState) -> None:
    """Check that positions and sequences have no gaps."""
    positions = sorted([one.position for one in found.operations] + [event.position for event in found.events])
    assert positions == list(range(1, found.head + 1))
    sequences: dict[str, list[int]] = {}
    for committed in found.operations:
        sequences.setdefault(committed.stream, []).append(committed.sequence)
    for stream, numbers in sequences.items():
        assert numbers == list(range(1, len(numbers) + 1)), stream


def check_effects(workspace: SoakWorkspace, found: FinalState) -> None:
    """Check that every effect is settled and that no at-most-once effect was delivered twice."""
    deliveries = workspace.deliveries()
    for committed in found.operations:
        key = repr((committed.stream, committed.op_id, "deliver"))
        record, messages = found.records[key], deliveries.pop(key, [])
        if record.phase == "accepted":
            assert record.proof in messages, key
        else:
            assert (record.phase, messages) == ("uncertain", []), key
        if committed.data.kind == "once":
            assert len(messages) <= 1, f"{key} was delivered {len(messages)} times"
    assert deliveries == {}, "delivered without an operation"


def check_acknowledged(workspace: SoakWorkspace, found: FinalState) -> None:
    """Check that acknowledged results survived and that rejected appends were not committed."""
    operations = {committed.op_id: committed for committed in found.operations}
    for result in workspace.all_results():
        if result.call == "append":
            committed = operations[result.name]
            assert [committed.stream, committed.sequence, committed.position] == result.value
        elif result.call == "settle":
            record = found.records[result.name]
            assert (record.phase, record.proof) == (
                ("accepted", result.value) if result.value is not None else ("uncertain", None)
            )
        elif result.call.startswith("rejected") and result.name:
            assert result.name not in operations, f"{result.name} was rejected but committed"


def check_readers(workspace: SoakWorkspace, found: FinalState) -> None:
    """Check that each reader saw a prefix of the operations, once each and in order, across its restarts."""
    positions = [committed.position for committed in found.operations]
    for number in range(PROCESS_COUNTS["reader"]):
        seen = [position for (position,) in workspace.results(f"reader-{number}").read()]
        assert seen == positions[: len(seen)], f"reader {number}"
        assert seen, f"reader {number} saw nothing"


def summary(workspace: SoakWorkspace, found: FinalState, done: Counter[str], seconds: float, seed: int) -> str:
    results = Counter(result.call for result in workspace.all_results())
    endings = Counter(f"{record.phase} via {record.via}" for record in found.records.values())
    phases = Counter(event.phase for event in found.events)
    seen = [sum(1 for _ in workspace.results(f"reader-{number}").read()) for number in range(PROCESS_COUNTS["reader"])]
    lines = {
        "ran": f"{seconds:.0f} s, seed {seed}, processes {PROCESS_COUNTS}",
        "injected": dict(done),
        "head": found.head,
        "operations": len(found.operations),
        "effects": dict(endings),
        "events": dict(phases),
        "call results": dict(sorted(results.items())),
        "last recovery": found.recovery,
        "seen by readers": seen,
        "file": f"{found.file_bytes / 1e6:.1f} MB, compacted {found.live_bytes / 1e6:.1f} MB, "
        f"bound {(FILE_FACTOR_MAX * found.live_bytes + FILE_SLACK_BYTES) / 1e6:.1f} MB",
    }
    return "\n".join(f"{name:>16}: {value}" for name, value in lines.items())


def soak(processes: Processes, directory: pathlib.Path, seconds: float, seed: int) -> None:
    """Run the soak test, print a summary and check the invariants."""
    workspace = SoakWorkspace(str(directory))
    workspace.prepare()
    done = inject_faults(processes, workspace, seconds, seed)
    found = inspect_journal(workspace)
    print(summary(workspace, found, done, seconds, seed))
    check(workspace, found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=600)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--directory", help="empty directory in which to keep the files")
    options = parser.parse_args()
    logging.getLogger("journal").addHandler(logging.NullHandler())  # Failures are injected on purpose.
    with contextlib.ExitStack() as stack:
        directory = options.directory or stack.enter_context(tempfile.TemporaryDirectory())
        soak(stack.enter_context(ForkServer()), pathlib.Path(directory), options.seconds, options.seed)
    print("all invariants hold")


if __name__ == "__main__":
    main()
