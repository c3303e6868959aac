"""Run a steady load on a real service, inject faults, and check the outcome against the provider's record.

The service's *workers* are child processes. The provider, the client, the proxies and the faults are threads of this
process. The seed determines the faults and the load, but not how they interleave.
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
from journal.admin import Admin
from tests.faults.chaos.faults import LOSSY, LOST_JOURNAL, Faults, Server, Worker
from tests.faults.chaos.provider import UNRELIABLE, WEIGHTS, Provider
from tests.faults.chaos.shop import endpoints, ledger, read_models, service, shop
from tests.faults.chaos.shop.bugs import BUGS
from tests.faults.chaos.shop.checks import Checks
from tests.faults.chaos.shop.client import Client
from tests.faults.chaos.shop.site import OUTAGE_ERRORS, PassingError, Site, patiently
from tests.support.lines import read_lines
from tests.support.processes import Processes
from tests.support.threads import BackgroundCall, wait_until

LOAD: Final = 2.5
"""The client's actions per second. Most send one request or a few."""
WORKER_PAUSE_SECONDS_MAX: Final = 8
SERVER_PAUSE_SECONDS_MAX: Final = 40
SETTLE_SECONDS: Final = 60
"""After the last fault, how long to wait for the next request to finish. It only detects hangs."""

EXPECTED_ERRORS: Final = tuple(error.__name__ for error in (*OUTAGE_ERRORS, PassingError))
STOPS: Final = ("recovery_stopped", "consumer_failed", "consumer_stuck")
CURSORS: Final = {ledger.CURSOR: None, shop.CURSOR: None, **read_models.STREAMS}
"""The stream of each cursor, if it has one."""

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
            stack.callback(self.client.close)
            self.workers = [self._start_worker(processes, site, bug) for _ in range(workers)]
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

    def _stop_client(self) -> None:
        self._is_closing.set()
        self._load.result()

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
            safe = {each.id for each in self.client.expected if each.is_finished}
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
        location, mirror = self._site.location, self._site.mirror
        assert mirror is not None
        with contextlib.ExitStack() as stack:
            for worker in self.workers:
                stack.enter_context(worker.lock)
            with self.client.lock, self.faults.during(LOST_JOURNAL):
                for worker in self.workers:
                    worker.crash()
                head, events = self.client.journal.head(), self.client.events()
                shutil.rmtree(location)
                self.client.close()
                journal.restore(mirror, location, lossless=True)
                self.client.journal = service.open_journal(self._site)
                # The mirror can have one more commit, if a worker was killed in it.
                assert self.client.journal.head() >= head, "the restore has lost records"
                assert self.client.events()[: len(events)] == events, "the restore has lost or changed events"
            for worker in self.workers:
                worker.replace()

    # The outcome

    def violations(self, *, is_final: bool = False) -> list[str]:
        """Return the violations so far."""
        if self._load.raised:
            raise self._load.raised
        with self.client.lock:
            answers = endpoints.answers(self._site)
            cursor = self.client.cursor(ledger.CURSOR)
            events = self.client.events()
            debits = self.client.ledger_records(events)
            checks = self._checks()
            found = list(checks.violations())
            found += checks.answer_violations(answers, events)
            found += checks.ledger_violations(events, cursor, debits)
            found += self.client.event_violations(is_final=is_final)
            found += self.client.outages.violations(self._logged())
        return found

    def _logged(self) -> list[Any]:
        return read_lines(self._directory / "events.jsonl")

    def _checks(self) -> Checks:
        return Checks(self._site, self.client, self._provider.entries.copy(), self.faults)

    def finish(self) -> list[str]:
        """End the load, wait for all requests and cursors, stop the workers, and return all violations."""
        with self.client.lock:
            self.client.end_load()
        _wait_for_zero(lambda: 0 if self._load.is_done else len(self.client.unfinished()))
        # The ledger may still need the operator, and the client may still append.
        self._wait_for_cursors()
        _wait_for_zero(lambda: 0 if self._load.is_done else len(self.client.notices.undelivered()))
        _wait_for_zero(lambda: 0 if self._load.is_done else patiently(self._count_unsettled_notices))
        self._stop_client()
        # The newest worker may still be starting. It would empty the statement after we have seen it catch up.
        wait_until(lambda: read_models.built_release(self._directory) == self.faults.release(), is_expensive=True)
        self._wait_for_cursors()
        _wait_for_zero(lambda: len(patiently(Admin(self.client.journal).outbox)))
        for worker in self.workers:
            worker.shut_down()
        return self.violations(is_final=True) + self._final_violations()

    def _count_unsettled_notices(self) -> int:
        return len(self.client.notices.unsettled(self.client.journal))

    def _backlogs(self, events: list[Committed]) -> Counter[str]:
        """Return how many of the events each cursor has yet to pass."""
        backlogs: Counter[str] = Counter()
        for name, stream in CURSORS.items():
            cursor = self.client.cursor(name)
            backlogs[name] = sum(event.position > cursor and stream in (None, event.stream) for event in events)
        return backlogs

    def _wait_for_cursors(self) -> None:
        events = self.client.events()
        _wait_for_zero(lambda: self._backlogs(events).total())

    def coverage(self) -> dict[str, dict[str, int]]:
        """Return how often each situation occurred that a long run must include."""
        checks = self._checks()
        logged = self._logged()
        timeouts = [event for event in logged if event["event"] == "ledger_timed_out"]
        blocks = [event for event in logged if event["event"] == "ledger_block_left"]
        busy_blocks = sum(checks.was_consuming(event["process"], event["left_at"]) for event in blocks)
        actions = Counter(entries[0].request.action for entries in checks.deliveries.values())
        texts = Counter(each.text for each in self.client.expected)
        coverage = {
            "ledger's effects": checks.ledger_counts(),
            "timeouts": {"all": len(timeouts), "after an effect": sum(event["ran"] > 0 for event in timeouts)},
            "blocks left": {"all": len(blocks), "during an effect": busy_blocks},
            "ledger's refusals": checks.refusal_counts("ledger"),
            "trips' refusals": checks.refusal_counts("trip"),
            "trips": {"paid": actions["tickets"], "compensated": actions["apologize"]},
            "expenses": {"approved": texts["approved"], "expired": texts["expired"]},
            "shared keys": checks.payout_counts(),
        }
        if self._site.is_long:
            coverage["notices"] = self.client.notices.counts(self.client.journal)
            coverage["blocked streams"] = self.client.outages.counts(logged)
        if self._site.mirror:
            coverage["mirror"] = {"lost journals": sum(fault.kind == LOST_JOURNAL for fault in self.faults)}
        return coverage

    def _final_violations(self) -> list[str]:
        j = self.client.journal
        found = [f"{each.id} did not finish" for each in self.client.unfinished()]
        for name, behind in self._backlogs(self.client.events()).items():
            if behind:
                found.append(f"cursor {name!r} is {behind} events before the end")
        found += [f"a timer is left: {timer}" for timer in j.timers()]
        found += [f"an entry is left in the outbox: {entry}" for entry in Admin(j).outbox()]
        found += [f"verify found {finding}" for finding in j.verify(deep=True)]
        if self._site.mirror:
            found += [f"verify found {finding} in the mirror" for finding in journal.verify(self._site.mirror)]
        if not self._is_lossy and j.restored() is not None:
            found.append("the journal counts as restored, but no history was lost")
        for event in self._logged():
            if event["event"] in ("call_failed", "consumer_ended"):
                found.append(f"a worker raised an error that no outage explains: {event['error']}")
            is_exception = event["event"] == "consumer_failed" and not event.get("key")
            if is_exception and not event["error"].startswith(EXPECTED_ERRORS):
                found.append(f"{event['consumer']!r} logged an error that no outage explains: {event['error']}")
            if event["event"] in STOPS and event.get("reason") in ("conflict", "corrupt", "orphaned"):
                found.append(f"a cursor stopped at {event['key']} with the reason {event['reason']}")
        return list(dict.fromkeys(found))  # Every call may raise the same error.

    def summary(self) -> str:
        expected, entries = self.client.expected, self._provider.entries
        checks = self._checks()
        deliveries = checks.deliveries
        logged = self._logged()
        events = Counter(event["event"] for event in logged)
        stops = Counter(event["reason"] for event in logged if event["event"] == "recovery_stopped")
        causes = Counter(checks.cause_of(mail) for mail in self.client.operator.uncertain_mails)
        lines = {
            "requests": f"{len(expected)}: {dict(Counter(each.kind for each in expected))}",
            "faults": f"{len(self.faults)}: {dict(Counter(fault.kind for fault in self.faults))}",
            "releases": self.faults.release() + 1,
            "pauses": len(self.client.operator.pauses),
            "events": len(self.client.events()),
            "rebuilds": self.client.rebuilds,
            "effects": len(deliveries),
            **self.coverage(),
            "stops of recover": dict(stops),
            "attempts": f"{len(entries)}: {dict(Counter(entry.outcome for entry in entries))}",
            "repeated effects": dict(Counter(each[0].request.action for each in deliveries.values() if each[1:])),
            "uncertain mails": dict(causes),
            "late outcomes": events["effect_reported_late"],
            "rewound requests": sum(each.is_rewound for each in expected),
        }
        return "\n".join(f"{name:>18}: {value}" for name, value in lines.items())
