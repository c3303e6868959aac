"""Deploy one change in one way, and judge the outcome."""

import contextlib
import enum
from collections import Counter

from tests.faults.operations.deployments.process import Process, Release
from tests.faults.operations.deployments.provider import ledger

WAYS = ("stop and start", "rolling", "rollback")


class Outcome(enum.IntEnum):
    """How a deployment ends, from best to worst. The guide uses the same words, but "Won't start" for `REFUSED`."""

    WORKS = enum.auto()
    REFUSED = enum.auto()
    STOPS = enum.auto()
    REPORTED = enum.auto()
    WRONG = enum.auto()


def concerns(finding: str, subject: str | None) -> bool:
    return subject is not None and subject in finding


class Deployment(contextlib.ExitStack):
    """The processes and clients of one journal. `details` explains the outcome, and `findings` are from `check`."""

    def __init__(self) -> None:
        super().__init__()
        self.details: list[str] = []
        self.findings: list[str] = []
        self._orders: list[str] = []
        self._paid: set[str] = set()
        self._failed_requests: list[tuple[str, str]] = []
        self._right_ledgers: list[Counter[str]] = []

    def run(self, sources: list[str], way: str, subject: str | None) -> Outcome:
        """Deploy the last release over the one before it. Any earlier ones only leave finished orders.

        A finding of `check` counts as a warning only if it contains `subject`.
        """
        *earlier, old_source, new_source = sources
        for source in earlier:
            process = self._start(source)
            self._trade(process, consumer=process)
            self._finish(process)
            process.stop()
        old = self._start(old_source)
        self._trade(old, consumer=old)

        checker = self._fork(new_source)
        self.findings = checker.call(Release.check)
        checker.kill()
        is_reported = any(concerns(finding, subject) for finding in self.findings)

        if way != "rolling":
            old.stop()
        new = self._fork(new_source, is_first_start=True)
        if refusal := new.call(Release.open):
            assert is_reported, f"check has missed a refusal: {refusal}"
            if way != "rolling":
                old = self._start(old_source)
            self._finish(old)
            assert self._judge(old) is Outcome.WORKS, self.details
            self.details.append(refusal)
            return Outcome.REFUSED

        if way == "rolling":
            old.call(Release.work)
            self._trade(new, consumer=old)
            old.call(Release.work)
            old.stop()
        else:
            self._trade(new, consumer=new)
        if way == "rollback":
            new.stop()
            old = self._start(old_source)
            self._trade(old, consumer=old)
            old.stop()
            new = self._start(new_source)  # Work may wait for the new code to return.
        self._finish(new)
        outcome = self._judge(new)
        return Outcome.REPORTED if outcome is Outcome.WRONG and is_reported else outcome

    def _fork(self, source: str, *, is_first_start: bool = False) -> Process:
        process = Process(f"IS_FIRST_START = {is_first_start}\n{source}")
        self.callback(process.kill)
        calls, _, _ = process.call(Release.expected)
        self._right_ledgers.append(Counter(calls))
        return process

    def _start(self, source: str) -> Process:
        process = self._fork(source)
        refusal = process.call(Release.open)
        assert refusal is None, refusal
        return process

    def _trade(self, server: Process, *, consumer: Process) -> None:
        """Leave one order finished, one waiting for its payment, and one paid before any of its effects."""
        self._order(server)
        self._pay(server, self._orders)
        self._order(server)
        consumer.call(Release.work)
        queued = self._order(server)
        self._pay(server, [queued])

    def _order(self, server: Process) -> str:
        stream = f"order-{len(self._orders)}"
        self._orders.append(stream)
        self._send(server, "request", stream)
        return stream

    def _pay(self, server: Process, streams: list[str]) -> None:
        for stream in streams:
            if stream not in self._paid:
                self._paid.add(stream)
                self._send(server, "pay", stream)

    def _send(self, server: Process, endpoint: str, stream: str) -> None:
        if not server.call(Release.serve, endpoint, stream):
            self._failed_requests.append((endpoint, stream))

    def _finish(self, process: Process) -> None:
        """Retry the failed requests and one that has succeeded, and complete every order."""
        retries = [*self._failed_requests, ("request", self._orders[0])]
        self._failed_requests.clear()
        for endpoint, stream in retries:
            self._send(process, endpoint, stream)
        self._pay(process, self._orders)
        process.call(Release.work)

    def _judge(self, process: Process) -> Outcome:
        """Compare each order's calls with those of any one release, and its state and row with the last release."""
        _, right_state, right_row = process.call(Release.expected)
        alarms = process.call(Release.alarms)
        alarms += [f"{endpoint} fails for {stream}" for endpoint, stream in self._failed_requests]
        wrong, unfinished = [], []
        for stream in self._orders:
            calls = Counter(ledger(stream))
            state = process.call(Release.state, stream)
            rows = process.call(Release.rows, stream)
            if state is None:
                alarms.append(f"{stream} cannot be loaded")
            has_all_calls = calls in self._right_ledgers
            has_wrong_call = not any(calls <= right for right in self._right_ledgers)
            has_wrong_state = has_all_calls and state not in {None, right_state}
            summary = f"{stream}: calls {ledger(stream)}, state {state}, rows {rows}"
            if has_wrong_call or has_wrong_state or rows not in ([], [right_row]):
                wrong.append(summary)
            elif not has_all_calls or not rows:
                unfinished.append(summary)
        self.details = wrong + alarms + unfinished
        is_work_lost = unfinished and not alarms
        if wrong or is_work_lost:
            return Outcome.WRONG
        return Outcome.STOPS if alarms else Outcome.WORKS
