"""Kills and suspends the workers at random. See `roles.py` for what they do."""

from collections import Counter
from functools import partial
from typing import Final

from tests.faults.chaos.soak.checks import FinalState, check, inspect_journal
from tests.faults.chaos.soak.roles import PROCESS_COUNTS, SoakSite, run_role
from tests.faults.chaos.supervisor import Summary, Supervisor

PAUSE_SECONDS_MAX: Final = 0.3
"""The maximum interval between two kills or suspensions."""

SUSPEND_SHARE: Final = 0.4
"""The fraction of victims that are suspended instead of killed."""


def run(supervisor: Supervisor, *, seconds: float) -> Summary:
    """Kill and suspend eight workers that append, recover and read at full speed, with both APIs."""
    site = SoakSite(supervisor.location, supervisor.directory)
    site.prepare()
    for role, count in PROCESS_COUNTS.items():
        for number in range(count):
            supervisor.start(partial(run_role, site, role, number))
    supervisor.kill_at_random(seconds=seconds, pause_seconds_max=PAUSE_SECONDS_MAX, suspend_share=SUSPEND_SHARE)
    # In a short run, a reader may have been suspended or waiting for the CPU until now.
    readers = [site.results(f"reader-{number}") for number in range(PROCESS_COUNTS["reader"])]
    supervisor.wait_until(lambda: all(any(reader.read()) for reader in readers))
    supervisor.finish()
    found = inspect_journal(site)
    check(site, supervisor.provider, found)
    return {**supervisor.counts(), **summarize(site, found)}


def summarize(site: SoakSite, found: FinalState) -> Summary:
    results = Counter(result.call for result in site.all_results())
    endings = Counter(f"{record.phase} via {record.via}" for record in found.records.values())
    phases = Counter(event.phase for event in found.events)
    seen = [sum(1 for _ in site.results(f"reader-{number}").read()) for number in range(PROCESS_COUNTS["reader"])]
    return {
        "head": found.head,
        "operations": len(found.operations),
        "effects": dict(endings),
        "events": dict(phases),
        "call results": dict(sorted(results.items())),
        "last recovery": found.recovery,
        "seen by readers": seen,
        "file": f"{found.file_bytes / 1e6:.1f} MB, compacted {found.live_bytes / 1e6:.1f} MB",
    }
