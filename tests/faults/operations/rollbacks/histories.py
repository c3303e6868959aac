"""One random history with several turns. Each turn ends with a kill or a clean stop, usually while streams wait."""

from collections import Counter
from random import Random
from typing import Any, Final

import journal
from journal import Journal
from tests.faults.operations.repairs.histories import KILL_SHARE, History
from tests.faults.operations.repairs.service import Clock, Shift, serve
from tests.faults.operations.rollbacks.remote import RemoteOperator, create_journal
from tests.support.processes import Processes
from tests.support.stubs import RecordingLogger

RC6: Final = "rc6"
CURRENT: Final = "current"
LAST_OUTAGES: Final = ("throttle", "throttle", "lose-response")
"""One of these begins before the last shift of a turn."""
LAST_KILL_SHARES: Final = (0, 0.2)
"""That shift is killed at one of these shares of its requests."""
OLD_OPERATOR_SHARE: Final = 0.2
"""The share of this version's turns in which the operator still uses rc6."""
SITUATIONS: Final = (
    *(f"rollback-after-{ending}" for ending in ("kill", "clean-stop")),
    *(f"rollback-with-{state}" for state in ("uncertain", "delay", "queued-retry", "dismissal", "erasure")),
    *(f"upgrade-with-{state}" for state in ("uncertain", "queued-retry", "failed-retry")),
)
"""A rollback counts only if a stream is blocked, and a dismissal or an erasure only if it lies beyond the cursor."""


def run_history(seed: int, location: str, versions: dict[str, Processes]) -> Counter[str]:
    """Return the counts of a history's situations, actions and endings, or raise `ViolationError`."""
    versions[RC6].run(create_journal, location)
    with journal.open(location, logger=RecordingLogger()) as j:
        try:
            history = Turns(j, location, Random(seed), versions)
            history.model.trace.append(f"seed {seed}")
            return history.run()
        finally:
            for processes in versions.values():
                processes.end()


class Turns(History):
    """Runs the service and the operator with rc6, this version, rc6 again, and sometimes this version again."""

    def __init__(self, j: Journal, location: str, random: Random, versions: dict[str, Processes]) -> None:
        clock = Clock()
        self._version = RC6
        super().__init__(j, random, clock, lambda: versions[self._version].start(serve, location, clock))
        self._journal = j
        self._operators: dict[str, Any] = {
            name: RemoteOperator(processes, location, clock, self.model, random) for name, processes in versions.items()
        }
        self._operator = self._operators[RC6]

    def _work_with_faults(self) -> None:
        self._take_turn()
        for version in (CURRENT, RC6, CURRENT)[: self._random.choice([2, 3])]:
            self._hand_over(version)
            self._take_turn()

    def _take_turn(self) -> None:
        """Work three shifts. Before each change of version, the operator leaves some repairs unfinished."""
        self._work_and_repair(self._random_shift())
        self._act("skip")
        self._act("retry")
        self._work_and_repair(self._random_shift())
        self._outages[stream := self._random.choice(self._streams)] = self._random.choice(LAST_OUTAGES)
        self._append(stream)
        self._outages[dead := f"dead-{len(self.model.events)}-"] = "reject"  # The operator may skip the other one.
        self._append(dead)
        self._append(f"healthy-{len(self.model.events)}-")
        self._kill_share = self._random.choice(LAST_KILL_SHARES)
        self._work_and_repair(Shift("consumer", self._random.choice([2, 8]), timeout=None))
        self._kill_share = KILL_SHARE
        del self._outages[dead]
        for action in ("erase", "skip", "dismiss", "skip", "retry"):
            if self._random.random() < 0.6:
                self._act(action)

    def _hand_over(self, version: str) -> None:
        self._service.send(None)
        self._service.value()
        self._count_situations("rollback" if version == RC6 else "upgrade")
        self.model.trace.append(f"turn {version}")
        self._version = version
        self._service = self._start_service()
        self._operator = self._operators[RC6 if self._random.random() < OLD_OPERATOR_SHARE else version]

    def _count_situations(self, direction: str) -> None:
        if direction == "rollback" and not self._rows.failed():
            return
        cursor, listed, events = self._rows.cursor().cursor, self._operator.listed_actions(), self.model.events
        beyond = [event for event in events.values() if event.position > cursor]
        states = {
            "after-kill": self._was_killed,
            "after-clean-stop": not self._was_killed,
            "with-uncertain": any(self._journal.effects(phase="uncertain")),
            "with-delay": any(event.not_before > self._clock() for event in beyond),
            "with-queued-retry": "retry" in listed.values(),
            "with-failed-retry": any(
                last == "failed" and not events[each].is_declined for each, last in listed.items()
            ),
            "with-dismissal": any(event.is_dismissed for event in beyond),
            "with-erasure": any(event.is_erased and event.is_complete for event in beyond),
        }
        self.model.trace.append(direction)
        self.model.trace += [f"{direction}-{state}" for state, applies in states.items() if applies]
