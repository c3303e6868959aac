"""Run a steady load of jobs on real workers, inject faults, and check the outcome against the provider's record.

The workers are child processes. The provider, the client, the proxies and the faults are threads of this process. The
seed determines the faults and the load, but not how they interleave.
"""

import contextlib
import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, Self

import msgspec

import journal
from journal import Committed
from tests.faults.chaos.archive import Archive
from tests.faults.chaos.bugs import BUGS
from tests.faults.chaos.checks import Checks
from tests.faults.chaos.client import Client, patiently
from tests.faults.chaos.coupons import redemptions
from tests.faults.chaos.faults import LOSSY, LOST_JOURNAL, Faults, Server, Worker
from tests.faults.chaos.provider import UNRELIABLE, WEIGHTS, Provider
from tests.faults.chaos.service import Site
from tests.support.lines import append_line, read_lines
from tests.support.processes import Processes
from tests.support.threads import BackgroundCall

LOAD: Final = 2.5
"""The client's actions per second. Most submit one job or a few."""
WORKER_PAUSE_SECONDS_MAX: Final = 8
SERVER_PAUSE_SECONDS_MAX: Final = 40
SETTLE_SECONDS: Final = 60
"""After the last fault, how long to wait for the next job to finish. It detects hangs and does not measure speed."""

OUTAGE_ERRORS: Final = ("JournalUnavailableError", "JournalBusyError")
STOPS: Final = ("recovery_stopped", "consumer_failed", "consumer_stuck")

Deck = Sequence[Callable[[], None]]


def _wait_for_zero(count_left: Callable[[], int]) -> None:
    """Wait until no work is left, or until its amount has not changed for `SETTLE_SECONDS`."""
    left, deadline = 0, 0.0
    while count := count_left():
        if count != left:
            left, deadline = count, time.monotonic() + SETTLE_SECONDS
        if time.monotonic() > deadline:
            return
        time.sleep(0.1)


class Campaign:
    """A context manager, within which the workers and the load run.

    A campaign that `is_long` adds what needs more than a few seconds: the concurrent, resent and forgotten events of
    `notices.py`, the blocked streams of `outages.py`, and on LMDB a mirror, from which lost journals are restored. With
    `only_concurrency`, each call of the ledger is a consumer with that many workers.
    """

    def __init__(
        self,
        processes: Processes,
        directory: Path,
        store: str,
        seed: int,
        *,
        asynchronous_failover: bool = False,
        is_long: bool = False,
        only_concurrency: int = 0,
        workers: int = 3,
        load: float = LOAD,
        bug: str | None = None,
    ) -> None:
        self.faults = Faults()
        self._directory = directory
        self._seeds = random.Random(seed)
        self._rng = self._new_rng()
        self._is_lossy = asynchronous_failover
        self._is_closing = threading.Event()
        self._server: Server | None = None
        with contextlib.ExitStack() as stack:
            weights = UNRELIABLE if bug in BUGS else WEIGHTS  # These bugs show only after a failure.
            self._provider = stack.enter_context(contextlib.closing(Provider(self._new_rng(), weights)))
            stack.callback(self._save_records)
            if store == "postgres":
                self._server = Server(self.faults, self._new_rng(), is_lossless=not asynchronous_failover)
                stack.callback(self._server.close)
                self._server.start()
            site = Site(str(directory / "journal"), self._provider.port, directory, is_long, only_concurrency)
            own_site = site._replace(location=self._server.connect()[1]) if self._server else site
            self._site = own_site
            if own_site.mirror:
                own_site.mirror.mkdir()
            self.client = Client(processes, own_site, self._provider, self.faults, self._new_rng(), load)
            stack.callback(self.client.app.close)
            self.workers = [self._start_worker(processes, site, bug) for _ in range(workers)]
            self._archive = Archive(self.client.app, directory / "records.jsonl")
            self._archiving = BackgroundCall(self._run_archive)
            self._load = BackgroundCall(self._run_client)
            stack.callback(self._stop_client)
            for worker in self.workers:
                stack.callback(worker.close)
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _new_rng(self) -> random.Random:
        return random.Random(self._seeds.getrandbits(64))

    def _start_worker(self, processes: Processes, site: Site, bug: str | None) -> Worker:
        proxy, location = self._server.connect() if self._server else (None, site.location)
        return Worker(processes, site._replace(location=location), proxy, self.faults, self._new_rng(), bug)

    def _run_client(self) -> None:
        while not self._is_closing.wait(0.02):
            self.client.run_due()

    def _run_archive(self) -> None:
        while not self._is_closing.wait(0.5):
            self._archive.catch_up()

    def _stop_client(self) -> None:
        self._is_closing.set()
        self._load.result()
        self._archiving.result()

    def _save_records(self) -> None:
        (self._directory / "provider.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(self._provider.entries))
        (self._directory / "faults.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(self.faults))
        if self._server is not None:
            (self._directory / "server.log").write_bytes(self._server.log)

    # Faults

    def inject_faults(self, seconds: float, decks: Sequence[Deck] | None = None) -> None:
        """Play each deck of faults in a thread of its own, for `seconds` and until each fault has been injected once.

        By default, each worker has a deck with all of its faults, and so has the server or a journal with a mirror.
        """
        pause = min(WORKER_PAUSE_SECONDS_MAX, seconds / 5)
        plans = [(deck, pause) for deck in decks or [worker.faults() for worker in self.workers]]
        if decks is None and self._server is not None:
            deck: Deck = [self._server.crash, self._server.fail_over]
            if self._is_lossy:
                deck = [self._server.crash, partial(self._lose_history, self._server)]
            plans.append((deck, min(SERVER_PAUSE_SECONDS_MAX, seconds / 3)))
        if decks is None and self._site.mirror:
            plans.append(([self.lose_journal], min(SERVER_PAUSE_SECONDS_MAX, seconds / 3)))
        end = time.monotonic() + seconds
        calls = [BackgroundCall(partial(self._play, *plan, end, self._new_rng())) for plan in plans]
        while not all(call.is_done for call in calls):
            if any(call.raised for call in [*calls, self._load]):
                self._is_closing.set()
            time.sleep(0.1)
        for call in calls:
            call.result()

    def _play(self, deck: Deck, pause_max: float, end: float, rng: random.Random) -> None:
        is_first_round = True
        while True:
            for fault in rng.sample(deck, len(deck)):
                if not is_first_round and time.monotonic() >= end:
                    return
                if self._is_closing.wait(rng.uniform(0, pause_max)):
                    return
                fault()
            is_first_round = False

    def _lose_history(self, server: Server) -> None:
        """Promote a standby that lacks the last seconds, and then follow the operator's guide."""
        with self.client.lock:
            safe = {job.id for job in self.client.jobs.values() if job.status is not None}
            self.client.start_slow_handover()
        with contextlib.ExitStack() as stack:
            with self.faults.during(LOSSY):
                server.detach_standby()
                time.sleep(self._rng.uniform(1, 4))
                stack.enter_context(self.client.lock)
                server.promote_standby()
                server.add_standby()
                self.client.repeat_requests(safe)
            time.sleep(self._rng.uniform(0, 3))
            self.client.confirm_restore()

    def lose_journal(self) -> None:
        """Kill all workers, delete the journal, and restore it from its mirror."""
        app, location, mirror = self.client.app, self._site.location, self._site.mirror
        assert mirror is not None
        with contextlib.ExitStack() as stack:
            for worker in self.workers:
                stack.enter_context(worker.lock)
            with self.client.lock, self._archive.lock, self.faults.during(LOST_JOURNAL):
                for worker in self.workers:
                    worker.crash()
                head, events = app.journal.head(), self.client.events()
                shutil.rmtree(location)
                app.close()
                journal.restore(mirror, location, lossless=True)
                # The mirror can have one more commit, if a worker was killed in it.
                assert app.journal.head() >= head, "the restore has lost records"
                assert self.client.events()[: len(events)] == events, "the restore has lost or changed events"
            for worker in self.workers:
                worker.replace()

    # The outcome

    def violations(self, *, is_final: bool = False) -> list[str]:
        """Return the violations so far."""
        if self._load.raised:
            raise self._load.raised
        with self.client.lock:
            cursor = self.client.ledger_cursor()
            events = self.client.events()
            debits = self.client.ledger_records(events)
            checks = self._checks()
            found = list(checks.violations())
            found += checks.ledger_violations(events, cursor, debits)
            found += self.client.event_violations(is_final=is_final)
            found += self.client.outages.violations(self._logged())
        for intent, verdict in self._archive.uncertain:
            if self.client.cause_of(intent, verdict) is None:
                found.append(f"no fault explains {verdict}")
        return found

    def _logged(self) -> list[Any]:
        return read_lines(self._directory / "events.jsonl")

    def _checks(self) -> Checks:
        return Checks(self.client, self._provider.entries.copy(), self.faults)

    def finish(self) -> list[str]:
        """End the load, wait for all jobs and for `recover`, stop the workers, and return all violations."""
        with self.client.lock:
            self.client.is_submitting = False
            self.client.outages.end()
        _wait_for_zero(lambda: 0 if self._load.is_done else len(self.client.unfinished()))
        # The ledger may still need the operator, and the client may still append.
        _wait_for_zero(partial(self._count_unrecovered, self.client.events()))
        _wait_for_zero(lambda: 0 if self._load.is_done else len(self.client.notices.undelivered()))
        _wait_for_zero(lambda: 0 if self._load.is_done else patiently(self._count_unsettled_notices))
        self._stop_client()
        _wait_for_zero(partial(self._count_unrecovered, self.client.events()))
        self.client.wait_for_read_model(SETTLE_SECONDS)
        for worker in self.workers:
            worker.shut_down()
        self._archive.catch_up()
        for intent, verdict in self._archive.uncertain:
            cause = self.client.cause_of(intent, verdict)
            append_line(self._directory / "uncertain.jsonl", {"cause": cause, "intent": intent, "verdict": verdict})
        return self.violations(is_final=True) + self._final_violations() + self._unchecked()

    def _count_unsettled_notices(self) -> int:
        return len(self.client.notices.unsettled(self.client.app.journal))

    def _count_unrecovered(self, events: list[Committed]) -> int:
        cursor = self.client.ledger_cursor()
        return sum(event.position > cursor for event in events)

    def _unchecked(self) -> list[str]:
        checked = {verdict.position for _, verdict in self._archive.uncertain}
        return [
            f"an uncertain effect expired before its cause was checked: {event}"
            for event in self._logged()
            if event["event"] == "effect_uncertain" and event["position"] not in checked and not self._is_lossy
        ]

    def has_filled_a_limit(self) -> bool:
        """Return whether the provider ever saw all slots of the widest limit in use."""
        return self._checks().times_full()["proof"] > 0

    def coverage(self) -> dict[str, dict[str, int]]:
        """Return how often each situation occurred that a long run must include."""
        checks = self._checks()
        logged = self._logged()
        timeouts = [event for event in logged if event["event"] == "ledger_timed_out"]
        blocks = [event for event in logged if event["event"] == "ledger_block_left"]
        busy_blocks = sum(checks.was_consuming(event["process"], event["left_at"]) for event in blocks)
        coverage = {
            "ledger's effects": checks.ledger_counts(),
            "timeouts": {"all": len(timeouts), "after an effect": sum(event["ran"] > 0 for event in timeouts)},
            "blocks left": {"all": len(blocks), "during an effect": busy_blocks},
            "ledger's refusals": checks.refusal_counts("ledger"),
            "jobs' refusals": checks.refusal_counts("bill"),
            "shared keys": checks.transfer_counts(),
        }
        if self._site.is_long:
            coverage["notices"] = self.client.notices.counts(self.client.app.journal)
            coverage["blocked streams"] = self.client.outages.counts(logged)
        if self._site.mirror:
            coverage["mirror"] = {"lost journals": sum(fault.kind == LOST_JOURNAL for fault in self.faults)}
        return coverage

    def _final_violations(self) -> list[str]:
        app = self.client.app
        found = [f"{job.id} did not finish" for job in self.client.unfinished()]
        for info in app.jobs():
            is_late_tick = info.handler == "sweep" or (info.handler == "tick" and info.id not in self.client.jobs)
            if info.status == "parked":
                found.append(f"{info.id} needed an operator without cause: {info}")
            elif info.status not in ("completed", "failed", "cancelled") and not is_late_tick:
                found.append(f"{info.id} is still {info.status}: {info}")
        if behind := self._count_unrecovered(self.client.events()):
            found.append(f"the cursor of recover is {behind} events before the end")
        found += [f"verify found {finding}" for finding in app.journal.verify(deep=True)]
        if self._site.mirror:
            found += [f"verify found {finding} in the mirror" for finding in journal.verify(self._site.mirror)]
        if not self._is_lossy and app.journal.restored() is not None:
            found.append("the journal counts as restored, but no history was lost")
        for event in self._logged():
            if event["event"] == "worker_failed" and not event["error"].startswith(OUTAGE_ERRORS):
                found.append(f"a worker logged an error that no outage explains: {event}")
            if event["event"] == "ledger_failed":
                found.append(f"the ledger raised an error that no outage explains: {event['error']}")
            if event["event"] in STOPS and event.get("reason") in ("conflict", "corrupt", "orphaned"):
                found.append(f"the ledger stopped at {event['key']} with the reason {event['reason']}")
        return list(dict.fromkeys(found))  # Every call may raise the same error.

    def summary(self) -> str:
        jobs, entries = self.client.jobs.values(), self._provider.entries
        deliveries = self._checks().deliveries
        logged = self._logged()
        events = Counter(event["event"] for event in logged)
        stops = Counter(event["reason"] for event in logged if event["event"] == "recovery_stopped")
        behind = self._count_unrecovered(self.client.events())
        children = sum(key.endswith("/ship") for key in deliveries)
        causes = [self.client.cause_of(*attempt) for attempt in self._archive.uncertain]
        redeemed = redemptions(self.client.app.journal)
        lines = {
            "jobs": f"{len(jobs) + children}: {dict(Counter(job.handler for job in jobs))} and {children} children",
            "still stored": sum(1 for _ in self.client.app.jobs()),
            "faults": f"{len(self.faults)}: {dict(Counter(fault.kind for fault in self.faults))}",
            "releases": self.faults.release() + 1,
            "pauses": dict(Counter(pause.kind for pause in self.client.pauses)),
            "sweeps": sum(key.endswith("/end") for key in deliveries),
            "events": len(self.client.events()),
            "coupons by winner": dict(Counter(event.data.id.rpartition("-")[2] for event in redeemed)),
            "rebuilds": self.client.rebuilds,
            "effects": len(deliveries),
            **self.coverage(),
            "ledger's backlog": behind,
            "stops of recover": dict(stops),
            "attempts": f"{len(entries)}: {dict(Counter(entry.outcome for entry in entries))}",
            "repeated effects": dict(Counter(each[0].request.action for each in deliveries.values() if each[1:])),
            "limits were full": self._checks().times_full(),
            "uncertain": f"{len(causes)}: {dict(Counter(cause.kind if cause else 'unexplained' for cause in causes))}",
            "late outcomes": events["effect_reported_late"],
            "rewound jobs": sum(job.is_rewound for job in jobs),
            "needed an operator": f"{len(dict(self.client.interventions))} jobs: "
            f"{dict(Counter(cause for _, cause in self.client.interventions))}",
        }
        return "\n".join(f"{name:>18}: {value}" for name, value in lines.items())
