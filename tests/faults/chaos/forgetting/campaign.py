"""Kills random processes of the service, and then finishes and checks their work."""

from collections import Counter
from collections.abc import Iterable
from functools import partial

from journal import Journal
from tests.faults.chaos.forgetting import checks, service
from tests.faults.chaos.forgetting.evidence import Evidence
from tests.faults.chaos.forgetting.service import (
    ACTIONS,
    LONG_STREAMS,
    ORDER_PREFIX,
    ORDERS,
    PERIOD,
    Service,
    open_journal,
)
from tests.faults.chaos.provider import Provider
from tests.faults.chaos.supervisor import TIMEOUT_SECONDS, Summary, Supervisor
from tests.support.threads import wait_until

ROLES = (*2 * ("append", "read_slowly", "forget"), "consume", "recover", "recover_slowly", "rewind", "compact")
# A campaign in which one of these never happens proves little.
REQUIRED_COUNTS = (
    "forgotten events",
    "overtaken reads",
    "overtaken recoveries",
    "complete reads",
    "rewinds",
    "permanent failures",
    "compactions",
)
CRASH_POINTS = ("forget", "request")  # A random worker is usually asleep.
ROUND_KILLS = 10
KILL_INTERVAL_SECONDS = 0.25


def kill_in_rounds(supervisor: Supervisor, evidence: Evidence, total_kills: int) -> None:
    """Kill in rounds that each forget events, so that the kills can't starve the service on a slow machine."""
    while supervisor.kills < total_kills:
        earlier = evidence.counters.read()
        kills = min(ROUND_KILLS, total_kills - supervisor.kills)
        supervisor.kill_at_random(kills=kills, pause_seconds_max=2 * KILL_INTERVAL_SECONDS, crash_points=CRASH_POINTS)
        wait_for_counts(supervisor, evidence, ["forgotten events"], earlier)


def wait_for_counts(supervisor: Supervisor, evidence: Evidence, names: Iterable[str], earlier: Counter[str]) -> None:
    """Let the workers run until each of the named counts has increased."""

    def have_increased() -> bool:
        if set(names) <= set(evidence.counters.read() - earlier):
            return True
        # Without a guard, an overtaken reader doesn't raise, and is never counted.
        checks.check_nothing_repeated(supervisor.provider)
        checks.check_no_gaps(evidence, checks.known_events(evidence, supervisor.provider))
        return False

    supervisor.run_until(have_increased, poll_seconds=KILL_INTERVAL_SECONDS)


def finish(j: Journal, evidence: Evidence, provider: Provider) -> None:
    """Run the remaining effects, check everything, and check that no kill has left an order held for ever."""
    for crash_point in CRASH_POINTS:
        evidence.crash_points.claim(crash_point)  # Otherwise it would kill this process.
    intents = Service(j, evidence).intents
    for name in ACTIONS:
        settled = j.recover(name, intents=partial(intents, name), max_sleep=TIMEOUT_SECONDS)
        assert settled.stopped is None, settled.stopped
    events = checks.known_events(evidence, provider)
    evidence.counters.add("events", len(events))
    checks.check_nothing_repeated(provider)
    checks.check_nothing_lost(provider, events)
    checks.check_no_gaps(evidence, events)
    checks.check_journal(j, events)

    def forget_all_orders() -> bool:
        j.store.forget_events(ORDERS, older_than=PERIOD, past_failures=True)
        j.store.forget_events(ORDER_PREFIX, older_than=PERIOD, with_streams=True, past_failures=True)
        orders = list(j.read(ORDERS, after=j.store.floor(ORDERS)))
        return not orders and set(j.streams()) <= set(LONG_STREAMS)

    wait_until(forget_all_orders)
    checks.check_journal(j, events)


def run(supervisor: Supervisor, *, kills: int, bug: str | None = None) -> Summary:
    """Append, consume, read, rewind and forget events through kills and, on PostgreSQL, a lossless failover."""
    evidence = Evidence(supervisor.location, supervisor.directory)
    with open_journal(evidence.location) as j:
        for name in ACTIONS:
            j.save_cursor(name, 0)
    for role in ROLES:
        supervisor.start(partial(service.main, evidence, role, bug))

    before_failover: Counter[str] = Counter()
    if supervisor.server is not None:
        kill_in_rounds(supervisor, evidence, kills // 2)
        supervisor.fail_over_once()
        before_failover = evidence.counters.read()
    kill_in_rounds(supervisor, evidence, kills)
    wait_for_counts(supervisor, evidence, REQUIRED_COUNTS, before_failover)
    supervisor.kill_all()

    with open_journal(evidence.location) as j:
        finish(j, evidence, supervisor.provider)
    return supervisor.counts()
