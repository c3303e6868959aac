"""Lets orders arrive between the kills, deploys the new release halfway, and checks every order at the end."""

import itertools
import random
from collections import Counter
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final

import journal
from tests.faults.chaos.provider import Conditions, Outcome, Request
from tests.faults.chaos.sagas import checks, releases, service
from tests.faults.chaos.sagas.orders import CLIENTS, NEW, OPERATOR, SELLERS, Order, SagaSite
from tests.faults.chaos.site import run_seeded
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.support.processes import Process

ROLES: Final = (*CLIENTS, "cron", *service.CONSUMERS)
CRASH_POINTS: Final = (*releases.CRASH_POINTS, "before-reply")
PAUSE_SECONDS_MAX: Final = 0.15
POLL_SECONDS: Final = 0.05
COUNTED_STEPS: Final = ("redeem", "screen", "review", "payment")
LONG_DELAY: Final = timedelta(minutes=30)
"""Only a decline waits this long, and only until the operator has asked for its retry."""
BACKLOG_MAX: Final = 12
"""New orders and kills wait while this many orders are open, so that a slow machine spreads the kills as well."""


class Failures(Conditions):
    """Loses or throttles a share of the requests. It also declines some of those whose decline has to be retried."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def outcome(self, request: Request, /) -> Outcome:
        if request.action == "lookup" or self._rng.random() >= releases.FAILURE_SHARE:
            return "answered"
        outcomes: list[Outcome] = ["reply lost", "reply lost", "request lost", "throttled"]
        if request.action.startswith("undo ") or request.action == "invoice":
            outcomes.append("declined")
        return self._rng.choice(outcomes)


class Campaign:
    """Also plays the operator.

    Attributes:
        rolled_out_at: From this index on, the provider's entries were made while no worker had the old release.
    """

    def __init__(
        self, supervisor: Supervisor, site: SagaSite, j: journal.Journal, saga: journal.Saga[Order], bug: str | None
    ) -> None:
        self.rolled_out_at = 0
        self._j = j
        self._saga = saga
        self._supervisor = supervisor
        self._site = site
        self._bug = bug
        self._apis: dict[int, str] = {}  # by process ID
        self._releases: dict[str, int] = {}  # by role
        self._workers = {}
        for number, role in enumerate(ROLES):
            self._workers[role] = supervisor.start_with(partial(self._launch, role, itertools.count(number)))

    def _launch(self, role: str, starts: "itertools.count[int]") -> Process[None]:
        """Start a process with the current release, and with the API that its predecessor didn't use."""
        is_async = next(starts) % 2 == 1
        self._releases[role] = release = self._site.release
        program = partial(service.main, self._site, role, release, self._bug, is_async=is_async)
        process = self._supervisor.processes.start(run_seeded, self._supervisor.rng.getrandbits(64), program)
        self._apis[process.pid] = "asyncio" if is_async else "threads"
        return process

    def play(self, kills: int) -> None:
        """Spread the kills over the orders. The old release's workers stay until a kill or the rollout ends them."""
        supervisor, size = self._supervisor, self._site.size
        for number in range(1, size + 1):
            self._site.counters.add("orders")
            if number == size // 2:
                self._run_until(lambda: self._count_ended() > 0 and self._have_stragglers_got_credit())
                self._site.announce("release deployed")
            if number == size // 2 + min(BACKLOG_MAX // 2, size // 4):
                self._finish_rollout()
                self._cancel_stragglers()
            due = kills * number // size - supervisor.kills
            supervisor.kill_at_random(kills=due, pause_seconds_max=PAUSE_SECONDS_MAX, crash_points=CRASH_POINTS)
            self._wait_for_endings(number - BACKLOG_MAX)
        for point in CRASH_POINTS:
            self._site.crash_points.claim(point)
        self._wait_for_endings(size)
        self._run_until(lambda: not any(map(self._site.unanswered, CLIENTS)))
        self._run_until(self._is_idle)

    def _finish_rollout(self) -> None:
        for role, worker in self._workers.items():
            if self._releases[role] != NEW:
                worker.kill_and_restart()
        self._site.provider.find("")  # The provider answers this after the last requests of the killed workers.
        self.rolled_out_at = len(self._supervisor.provider.entries)

    def _have_stragglers_got_credit(self) -> bool:
        return all(self._site.provider.find(f"{script.id}/credit") for script in self._site.unanswered(OPERATOR))

    def _cancel_stragglers(self) -> None:
        for script in self._site.unanswered(OPERATOR):
            self._saga.cancel(self._j, script.id)
            self._site.note_reply(OPERATOR, script.id, "accepted")

    def _run_until(self, condition: Callable[[], object]) -> None:
        def retry_and_check() -> object:
            self._retry_declines()
            return condition()

        self._supervisor.run_until(retry_and_check, poll_seconds=POLL_SECONDS)

    def _retry_declines(self) -> None:
        """Spare each decline its hour of waiting. Any other delay has to end by itself."""
        for consumer in self._j.admin.consumers():
            for event in consumer.waiting:
                if event.retry_at and event.retry_at > datetime.now(UTC) + LONG_DELAY:
                    self._j.admin.retry_consumer(consumer.name, position=event.position, actor="ann", reason="paid")

    def _is_idle(self) -> bool:
        has_work = any(consumer.lag_seconds or consumer.waiting for consumer in self._j.admin.consumers())
        return not has_work and not list(self._j.unfinished()) and not self._j.store.stats().outbox_waiting

    def _wait_for_endings(self, count: int) -> None:
        self._run_until(lambda: self._count_ended() >= count)

    def _count_ended(self) -> int:
        return sum(key.endswith(("/thank", "/apologize")) for key in set(self._supervisor.provider.delivered()))

    def count_requests(self) -> Counter[str]:
        return Counter(f"requests with {self._apis[entry.request.pid]}" for entry in self._supervisor.provider.entries)


def run(supervisor: Supervisor, *, sagas: int, kills: int, bug: str | None = None) -> Summary:
    """Run sagas with threads and asyncio through kills, cancellations, answers and a release that changes steps."""
    site = SagaSite(supervisor.location, supervisor.directory, sagas, supervisor.rng.getrandbits(64))
    provider = supervisor.provider
    provider.conditions = Failures(supervisor.new_rng())
    provider.blocked = {f"{script.id}/{script.declined}" for script in site.scripts if script.declined}
    site.table.create()
    saga = releases.build_saga(site, NEW)
    counts: Counter[str] = Counter()

    with journal.open(site.location, create=True, state=saga.reducer) as j:
        campaign = Campaign(supervisor, site, j, saga, bug)
        campaign.play(kills)
        faults = supervisor.counts()
        supervisor.kill_all()

        states = {script.id: saga.get(j, script.id) for script in site.scripts}
        for script in site.scripts:
            state = states[script.id]
            needs_added_undo = checks.needs_added_undo(script, provider.entries, campaign.rolled_out_at)
            entries = [each for each in checks.entries_of(script, provider.entries) if each.receipt]
            checks.check_order(site, script, state, entries, needs_added_undo=needs_added_undo)
            counts[f"undone: {state.step or 'cancelled'}" if state.status == "undone" else "done"] += 1
            counts.update(f"sagas with {step}" for step in COUNTED_STEPS if step in state.results)
            if "redeem" in state.results and any(each.request.action == checks.ADDED_UNDO for each in entries):
                counts["old sagas with the added undo"] += 1
        checks.check_shop(site, states, provider.entries)
        assert j.store.stats().outbox_refused == 0
        assert saga.unfinished(j) == []
        assert list(j.store.verify(deep=True)) == []

    for client in set(CLIENTS) - set(SELLERS):
        counts.update(f"{client} {reply}" for reply in site.replies(client).values())
    return faults | dict(sorted((counts + campaign.count_requests()).items()))
