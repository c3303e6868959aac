"""The long campaigns. Each one prints what it has covered, and yields a description of each violation.

`server` is the URL of a PostgreSQL server, or `None` for LMDB.
"""

import contextlib
import gc
import os
import secrets
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from journal.testing.memory import temporary_directory
from tests.faults.operations.deployments.changes import HURRIED, SAFE, Change
from tests.faults.operations.deployments.deployment import WAYS, Deployment, Outcome, concerns
from tests.faults.operations.lists import histories as lists
from tests.faults.operations.permanent_failures import histories as permanent_failures
from tests.faults.operations.permanent_failures.shop import ROUTES
from tests.faults.operations.repairs import histories as repairs
from tests.faults.operations.restores.drill import Drill
from tests.faults.operations.restores.enumeration import histories as short_restores
from tests.faults.operations.restores.enumeration.shop import Kind
from tests.faults.operations.restores.holds import histories as holds
from tests.faults.operations.sagas import histories as sagas
from tests.support.postgres import sql, with_schema
from tests.support.processes import ForkServer


class Scratch(contextlib.ExitStack):
    """A directory and any number of journals, all of which are deleted on exit."""

    def __init__(self, server: str | None) -> None:
        super().__init__()
        self.directory = self.enter_context(temporary_directory())
        self._server = server

    def new_location(self) -> str:
        name = f"campaign_{secrets.token_hex(6)}"
        if self._server is None:
            return str(self.directory / name)
        self.callback(sql, self._server, f"DROP SCHEMA IF EXISTS {name} CASCADE")
        return with_schema(self._server, name)


def run_deployments(*, server: str | None, names: list[str] | None, ways: list[str] | None) -> Iterator[str]:
    """Deploy each code change by stop and start, rolling, and with a rollback."""
    gc.freeze()  # Otherwise each child's collector copies the pages that it shares with this process.
    ways = ways or list(WAYS)
    has_all_ways = set(ways) == set(WAYS)
    for title, changes in (("hurried changes", HURRIED), ("safe ways", SAFE)):
        counts: Counter[str] = Counter()
        for change in changes:
            if names and change.name not in names:
                continue
            results = [_deploy(change, way, server) for way in ways]
            outcomes = [outcome.name.lower() for outcome, _ in results]
            counts.update(outcomes)
            print(f"{change.name:52}", *(f"{outcome:9}" for outcome in outcomes), flush=True)
            worst, details = max(results)
            # The worst outcome may need a way that was not selected.
            is_expected = worst is change.worst if has_all_ways else worst <= change.worst
            if not is_expected:
                yield f"{change.name}: {worst.name}, expected {change.worst.name}: {details[:3]}"
        _print_counts(title, counts)


def _deploy(change: Change, way: str, server: str | None) -> tuple[Outcome, list[str]]:
    with Scratch(server) as scratch, contextlib.chdir(scratch.directory), Deployment() as deployment:
        os.environ["SHOP_JOURNAL"] = scratch.new_location()
        outcome = deployment.run(change.sources(), way, change.subject)
        if change in SAFE:
            unexpected = [finding for finding in deployment.findings if not concerns(finding, change.subject)]
            assert not unexpected, f"{change.name}: check fails: {unexpected}"
        return outcome, deployment.details


def run_permanent_failures(*, server: str | None, routes: list[str] | None, limits: bool) -> Iterator[str]:
    """Run all histories of a charge with three attempts and at most one kill."""
    with Scratch(server) as scratch, ForkServer() as processes:
        for route in routes or ROUTES:
            counts: Counter[str] = Counter()
            for result in permanent_failures.explore(route, scratch.new_location(), processes):
                counts.update(["histories", result.verdict])
                description = f"{result.verdict}: {route}: {result.history}: {result.ending}"
                if result.verdict in permanent_failures.VIOLATIONS:
                    yield description
                elif limits and result.verdict in permanent_failures.LIMITS:
                    print(description)
            _print_counts(route, counts)


def run_lists(*, server: str, first: int, count: int) -> Iterator[str]:
    """Run random histories of a script with `run_rows`. Every tenth runs on PostgreSQL, and the others on LMDB."""

    def run_seed(seed: int, scratch: Scratch) -> Counter[str]:
        return lists.run_history(seed, scratch.directory, scratch.new_location)

    seeds = range(first, first + count)
    yield from _run_seeds(run_seed, None, [seed for seed in seeds if seed % 10], lists.SITUATIONS)
    yield from _run_seeds(run_seed, server, [seed for seed in seeds if not seed % 10], lists.SITUATIONS)


def run_sagas(*, server: str, first: int, count: int) -> Iterator[str]:
    """Run random histories of sagas, their operator and their upkeep. Every tenth runs on PostgreSQL."""

    def run_seed(seed: int, scratch: Scratch) -> Counter[str]:
        return sagas.run_history(seed, scratch.new_location())

    seeds = range(first, first + count)
    yield from _run_seeds(run_seed, None, [seed for seed in seeds if seed % 10], sagas.SITUATIONS)
    yield from _run_seeds(run_seed, server, [seed for seed in seeds if not seed % 10], sagas.SITUATIONS)


def run_repairs(*, server: str | None, first: int, count: int) -> Iterator[str]:
    """Run random histories of a failing consumer and its operator."""

    def run_seed(seed: int, scratch: Scratch) -> Counter[str]:
        return repairs.run_history(seed, scratch.new_location(), processes)

    with ForkServer() as processes:
        yield from _run_seeds(run_seed, server, range(first, first + count), repairs.SITUATIONS)


def run_restores(*, server: str | None, first: int, count: int) -> Iterator[str]:
    """Run random restore drills with complete logs."""

    def run_seed(seed: int, scratch: Scratch) -> Counter[str]:
        drill = Drill(processes, scratch.directory, scratch.new_location, seed)
        try:
            result = drill.run(has_logs=True, reuses_backup=seed % 2 == 0)
        finally:
            processes.end()
        violations = result.violations(has_logs=True)
        assert not violations, f"{violations} after the faults {result.faults}"
        return result.totals() + Counter(f"{reason} ({choice})" for _, reason, choice in result.decisions)

    with ForkServer() as processes:
        yield from _run_seeds(run_seed, server, range(first, first + count), ["kills", "decisions"])


def run_short_restores(*, kinds: list[Kind], length: int) -> Iterator[str]:
    """Run all short histories of one effect with backups and restores, on LMDB."""
    total: Counter[str] = Counter()
    with temporary_directory() as directory:
        for kind in kinds:
            counts: Counter[str] = Counter()
            for result in short_restores.explore(kind, length, directory):
                counts.update({"histories": 1, "decisions": result.decisions, result.verdict: 1})
                if result.verdict in short_restores.VIOLATIONS:
                    yield f"{result.verdict}: {kind}: {' '.join(result.history)}"
            _print_counts(str(kind), counts)
            total += counts
    _print_counts("total", total)


def run_holds(*, server: str | None, length: int) -> Iterator[str]:
    """Lose all short histories of a subscription, and follow the restore checklist after each."""
    counts: Counter[str] = Counter()
    for history in holds.histories(length):
        counts["histories"] += 1
        with Scratch(server) as scratch:
            try:
                counts[holds.run(history, scratch.directory, scratch.new_location())] += 1
            except Exception as error:
                yield f"{history}: {error!r}"
    _print_counts("total", counts)


def _run_seeds(
    run_seed: Callable[[int, Scratch], Counter[str]],
    server: str | None,
    seeds: Sequence[int],
    situations: Iterable[str],
) -> Iterator[str]:
    """Add up the counts of all seeds. Each of `situations` is printed even if it never occurred."""
    counts = Counter(dict.fromkeys(situations, 0))
    for seed in seeds:
        with Scratch(server) as scratch:
            try:
                counts.update(run_seed(seed, scratch))
            except Exception as error:
                traceback.print_exc()
                yield f"seed {seed}: {error!r}"
    _print_counts(f"{len(seeds)} seeds", counts)


def _print_counts(title: str, counts: Counter[str]) -> None:
    listing = ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    print(f"{title}: {listing or 'none'}", flush=True)
