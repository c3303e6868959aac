"""Run a steady load on a real service, inject faults, and check the outcome against the provider's record.

The service's *workers* are child processes. The provider, the client, the proxies and the faults are threads of this
process. The seed determines the faults and the load, but not how they interleave.
"""

import contextlib
import dataclasses
import shutil
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Self

import journal
from journal import Committed
from tests.faults.chaos.faults import LOSSY, LOST_JOURNAL, Server, Worker
from tests.faults.chaos.shop import endpoints, ledger, read_models, rentals, service, shop
from tests.faults.chaos.shop.bugs import BUGS
from tests.faults.chaos.shop.checks import Checks
from tests.faults.chaos.shop.client import Client
from tests.faults.chaos.shop.conditions import UNRELIABLE, WEIGHTS, RandomConditions
from tests.faults.chaos.shop.hosts import Host, current_release
from tests.faults.chaos.shop.site import OUTAGE_ERRORS, SILENCE, PassingError, ShopSite, patiently
from tests.faults.chaos.supervisor import Deck, Summary, Supervisor
from tests.support.lines import read_lines
from tests.support.postgres import sql
from tests.support.threads import BackgroundCall, wait_until

LOAD: Final = 2.5
"""The client's actions per second. Most send one request or a few."""
WORKER_PAUSE_SECONDS_MAX: Final = 8
SERVER_PAUSE_SECONDS_MAX: Final = 40
SETTLE_SECONDS: Final = 60
"""After the last fault, how long to wait for the next request to finish. It only detects hangs."""

UNHANDLED_REFUSAL: Final = f"Refused: {rentals.BUSY}"
FAILED_RESEND: Final = "RuntimeError: the retry of this event has failed"
"""A concurrent consumer logs this while it waits for the operator, who retries each resend that has failed."""
EXPECTED_ERRORS: Final = (
    *(error.__name__ for error in (*OUTAGE_ERRORS, PassingError)),
    UNHANDLED_REFUSAL,
    FAILED_RESEND,
)
STOPS: Final = ("recovery_stopped", "consumer_failed", "consumer_stuck")
CURSORS: Final = {ledger.CURSOR: None, shop.CURSOR: None, **read_models.STREAMS}
"""The stream of each cursor, if it has one."""


def run(supervisor: Supervisor, *, seconds: float, load: float = LOAD) -> Summary:
    """Run a shop in three workers while they, the network, the database and the payments provider fail."""
    # If failovers lose commits, the client can't tell a lost notice from a forgotten one.
    with Campaign(supervisor, is_long=supervisor.is_lossless, load=load) as campaign:
        campaign.inject_faults(seconds)
        violations = campaign.finish()
        for topic, counts in campaign.coverage().items():
            if missing := [case for case, count in counts.items() if count == 0]:
                violations.append(f"{topic}: {missing} did not occur. Run for longer.")
        if supervisor.server is not None:
            campaign.client.journal.store.backup(supervisor.directory / "journal")
        summary = campaign.summary()
    assert not violations, "\n".join([*violations, f"summary: {summary}"])
    return summary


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
        supervisor: Supervisor,
        *,
        is_long: bool = False,
        only_concurrency: int = 0,
        workers: int = 3,
        load: float = LOAD,
        bug: str | None = None,
    ) -> None:
        self._supervisor = supervisor
        self._faults = supervisor.faults
        self._provider = supervisor.provider
        self._site = site = ShopSite(supervisor.location, supervisor.directory, is_long, only_concurrency)
        self._is_closing = threading.Event()
        weights = UNRELIABLE if bug in BUGS else WEIGHTS  # These bugs show only after a failure.
        self._provider.conditions = RandomConditions(supervisor.new_rng(), weights)
        if supervisor.server is not None:
            journal.open(site.location, create=True).close()
            sql(supervisor.server.primary.url, f"UPDATE header SET silent_after = '{SILENCE} seconds'")
        if site.mirror:
            site.mirror.mkdir()
        with contextlib.ExitStack() as stack:
            self.client = Client(supervisor.processes, site, self._provider, self._faults, supervisor.new_rng(), load)
            stack.callback(self.client.close)
            self.workers = [self._start_worker(bug) for _ in range(workers)]
            self._load = BackgroundCall(self._run_client)
            stack.callback(self._stop_client)
            stack.callback(supervisor.close_workers)  # A suspended worker could block the client.
            self._stack = stack.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def _start_worker(self, bug: str | None) -> Worker:
        proxy, location = self._supervisor.connect()
        host = Host(self._supervisor, dataclasses.replace(self._site, location=location), bug)
        return self._supervisor.start_with(host.launch, proxy)

    def _run_client(self) -> None:
        while not self._is_closing.wait(0.02):
            self.client.run_due()

    def _stop_client(self) -> None:
        self._is_closing.set()
        self._load.result()

    # Faults

    def inject_faults(self, seconds: float) -> None:
        """Inject the faults of each worker, of the payments provider, and of the server or a journal with a mirror."""
        worker_pause = min(WORKER_PAUSE_SECONDS_MAX, seconds / 5)
        store_pause = min(SERVER_PAUSE_SECONDS_MAX, seconds / 3)
        decks = [Deck(worker.faults(), worker_pause) for worker in self.workers]
        decks.append(self.client.payment_outages.deck(seconds))
        if store_faults := self._store_faults():
            decks.append(Deck(store_faults, store_pause))
        self.play(decks, seconds)

    def play(self, decks: Sequence[Deck], seconds: float) -> None:
        self._supervisor.play(decks, seconds, has_failed=lambda: self._load.raised)

    def _store_faults(self) -> list[Callable[[], None]]:
        server = self._supervisor.server
        if server is None:
            return [self.lose_journal] if self._site.mirror else []
        if self._supervisor.is_lossless:
            return [server.crash, server.fail_over]
        return [server.crash, partial(self._lose_history, server)]

    def _lose_history(self, server: Server) -> None:
        """Promote a standby that lacks the last seconds, and then follow the operator's guide."""
        with self.client.lock:
            safe = {each.id for each in self.client.expected if each.is_finished}
        with contextlib.ExitStack() as stack:
            with self._faults.during(LOSSY):
                server.detach_standby()
                time.sleep(self._supervisor.rng.uniform(1, 4))
                stack.enter_context(self.client.lock)
                server.promote_standby()
                server.add_standby()
                self.client.repeat_requests(safe)
            time.sleep(self._supervisor.rng.uniform(0, 3))
            self.client.confirm_restore()

    def lose_journal(self) -> None:
        """Kill all workers, delete the journal, and restore it from its mirror."""
        location, mirror = self._site.location, self._site.mirror
        assert mirror is not None
        with contextlib.ExitStack() as stack:
            for worker in self.workers:
                stack.enter_context(worker.lock)
            with self.client.lock, self._faults.during(LOST_JOURNAL):
                for worker in self.workers:
                    worker.kill()
                head, events = self.client.journal.head(), self.client.events()
                shutil.rmtree(location)
                self.client.close()
                journal.restore(mirror, location, lossless=True)
                self.client.journal = service.open_journal(self._site)
                # The mirror can have one more commit, if a worker was killed in it.
                assert self.client.journal.head() >= head, "the restore has lost records"
                assert self.client.events()[: len(events)] == events, "the restore has lost or changed events"
            for worker in self.workers:
                worker.start()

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
            found += checks.rental_violations(events, is_final=is_final)
            found += self.client.event_violations(is_final=is_final)
            found += self.client.outages.violations(self._logged())
        return found

    def _logged(self) -> list[Any]:
        return read_lines(self._site.directory / "events.jsonl")

    def _checks(self) -> Checks:
        return Checks(self._site, self.client, self._provider.entries.copy(), self._faults)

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
        wait_until(
            lambda: read_models.built_release(self._site.directory) == current_release(self._faults), is_expensive=True
        )
        self._wait_for_cursors()
        _wait_for_zero(lambda: len(patiently(self.client.journal.admin.outbox)))
        for worker in self.workers:
            worker.terminate()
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
        refusals = sum(str(event.get("error")).startswith(UNHANDLED_REFUSAL) for event in logged)
        coverage = {
            "ledger's effects": checks.ledger_counts(),
            "timeouts": {"all": len(timeouts), "after an effect": sum(event["ran"] > 0 for event in timeouts)},
            "blocks left": {"all": len(blocks), "during an effect": busy_blocks},
            "ledger's declines": checks.decline_counts("ledger"),
            "trips' declines": checks.decline_counts("trip"),
            "trips": {"paid": actions["tickets"], "compensated": actions["apologize"]},
            "rentals": checks.rental_counts() | {"refusals without a handler": refusals},
            "expenses": {"approved": texts["approved"], "expired": texts["expired"]},
            "shared keys": checks.payout_counts(),
            "while payments were down": self.client.payment_outages.counts(),
        }
        if self._site.is_long:
            coverage["notices"] = self.client.notices.counts(self.client.journal)
            coverage["blocked streams"] = self.client.outages.counts(logged)
        if self._site.mirror:
            coverage["mirror"] = {"lost journals": sum(fault.kind == LOST_JOURNAL for fault in self._faults)}
        return coverage

    def _final_violations(self) -> list[str]:
        j = self.client.journal
        found = [f"{each.id} did not finish" for each in self.client.unfinished()]
        for name, behind in self._backlogs(self.client.events()).items():
            if behind:
                found.append(f"cursor {name!r} is {behind} events before the end")
        found += [f"a timer is left: {timer}" for timer in j.timers()]
        found += [f"an entry is left in the outbox: {entry}" for entry in j.admin.outbox()]
        found += [f"verify found {finding}" for finding in j.store.verify(deep=True)]
        if self._site.mirror:
            found += [f"verify found {finding} in the mirror" for finding in journal.verify(self._site.mirror)]
        if self._supervisor.is_lossless and j.admin.restored() is not None:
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

    def summary(self) -> Summary:
        expected, entries = self.client.expected, self._provider.entries
        checks = self._checks()
        deliveries = checks.deliveries
        logged = self._logged()
        events = Counter(event["event"] for event in logged)
        stops = Counter(event["reason"] for event in logged if event["event"] == "recovery_stopped")
        causes = Counter(checks.cause_of(mail) for mail in self.client.operator.uncertain_mails)
        return {
            "requests": f"{len(expected)}: {dict(Counter(each.kind for each in expected))}",
            "faults": f"{len(self._faults)}: {dict(self._faults.kinds())}",
            "payments down": self.client.payment_outages.describe(),
            "releases": current_release(self._faults) + 1,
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
