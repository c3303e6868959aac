"""Supervises the processes of a service, injects the faults, and checks the journal and the provider."""

import itertools
import random
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path

import journal
from journal._backends.lmdb.mirror.format import read_last_mark
from tests.faults.chaos.mirror import crash_points, service, tenants
from tests.faults.chaos.mirror.service import POLL_SECONDS, STREAM
from tests.faults.chaos.mirror.site import PROCESSES, Site
from tests.faults.chaos.webhooks.campaign import generate
from tests.faults.chaos.webhooks.service import Webhook, requests_of
from tests.support import cli
from tests.support.processes import KILLED, ForkServer, Process, Processes

# The moments of the faults, which are used in turn.
KILLS = ("after-frame", "random", "mid-frame", "random", "after-request", "random", "before-request")
LOSSES = ("after-request", "after-frame", "while-running", "after-acknowledgement", "mid-frame", "random")
BUGS = ("stale-mirror", "empty-redo")
OUTAGE_FAULTS = 10
"""For a consumer, another tenant is blocked after this many faults."""
DELAY_SECONDS_MAX = 0.02
TIMEOUT_SECONDS = 120


def generate_large() -> list[Webhook]:
    """Return webhooks that are large enough for a short campaign to switch the mirror's files."""
    return [webhook | {"padding": "x" * 20_000} for webhook in generate(30)]


class Campaign:
    def __init__(self, site: Site, processes: Processes, service_name: str, seed: int, bug: str | None) -> None:
        self._site = site
        self._processes = processes
        self._service_name = service_name
        self._rng = random.Random(seed)
        self._bug = bug
        self._running: dict[int, Process[None]] = {}

    def kill_one(self, moment: str) -> None:
        working_slots = self._resume()
        if moment == "random":
            self._running[self._rng.choice(working_slots)].kill()
        else:
            crash_points.arm(self._site.directory, moment)
        self._wait(lambda: len(self._running) < PROCESSES)
        self._site.counters.add("kills")

    def lose_journal(self, moment: str) -> None:
        """Kill all processes, delete the journal, and restore it with one command."""
        site = self._site
        self._resume()
        if self._service_name == "consumer":
            with journal.open(site.journal, readonly=True) as j:
                self._wait(lambda: tenants.count_passed(j) > 0)
        if self._bug == "stale-mirror":
            self._roll_back_mirror()
        elif moment == "while-running":
            shutil.rmtree(site.journal)
            time.sleep(self._rng.uniform(0, DELAY_SECONDS_MAX))
            self._kill_all()
        elif moment == "random":
            self._kill_all()
        else:
            crash_points.arm(site.directory, moment, [process.pid for process in self._running.values()])
            self._wait(lambda: not self._running)
        if site.journal.exists():
            shutil.rmtree(site.journal)
        if not read_last_mark(str(site.mirror)).has_base:
            site.counters.add("losses during a switch")
        result = cli.run("store", "restore", site.mirror, site.journal, "--lossless")
        assert result.exit_code == 0, f"the restore failed: {result.output}"
        site.counters.add("losses")
        check_nothing_lost(site)

    def finish(self) -> None:
        tenants.block(self._site, None)
        self._resume()
        self._site.end_marker.touch()
        self._wait(lambda: not self._running)

    def _roll_back_mirror(self) -> None:
        """Replace the mirror with a copy that lacks the last few commits."""
        self._kill_all()
        copy = shutil.copytree(self._site.mirror, self._site.directory / "copy")
        copied_at = time.time_ns()
        self._resume()
        self._wait(lambda: any(at > copied_at for _, at, _ in self._site.seen()))
        self._kill_all()
        shutil.rmtree(self._site.mirror)
        copy.rename(self._site.mirror)

    def _resume(self) -> list[int]:
        """Replace the killed processes, and wait for progress. Return the slots that have stored a webhook."""
        earlier = acknowledged(self._site)
        for slot in set(range(PROCESSES)) - self._running.keys():
            self._running[slot] = self._processes.start(
                service.main, str(self._site.directory), self._service_name, slot, self._bug
            )
        self._wait(lambda: acknowledged(self._site) != earlier)
        time.sleep(self._rng.uniform(0, DELAY_SECONDS_MAX))
        return [slot for slot, count in enumerate(acknowledged(self._site)) if count > earlier[slot]]

    def _kill_all(self) -> None:
        for process in self._running.values():
            process.send_signal(signal.SIGKILL)
        self._wait(lambda: not self._running)

    def _wait(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_done():
            assert time.monotonic() < deadline, f"stuck: {cli.run('status', self._site.journal).output}"
            time.sleep(POLL_SECONDS)
            for slot, process in list(self._running.items()):
                if process.poll() is not None:
                    assert process.exit_code in (0, KILLED), process.value()
                    self._processes.release(process)
                    del self._running[slot]


def acknowledged(site: Site) -> list[int]:
    """Return how many webhooks each process has acknowledged."""
    return [site.count_acknowledged(slot) for slot in range(PROCESSES)]


def check_nothing_lost(site: Site) -> None:
    with journal.open(site.journal, readonly=True) as j:
        events = list(j.read(STREAM))
        lost = site.seen() - {(event.position, event.at, event.op_id) for event in events}
        assert not lost, f"lost events: {sorted(lost)}"
        tenants.check_cursor(site, j, events)
    tenants.check_order(site)


def check_end(site: Site) -> None:
    check_nothing_lost(site)
    expected = {}
    for slot in range(PROCESSES):
        for webhook in site.acknowledged_webhooks(slot):
            expected[webhook["delivery"]] = webhook
    requests = {request for webhook in expected.values() for request in requests_of(webhook)}
    for request in requests:
        assert site.provider.requests(request) <= 1, f"repeated effect: {request}"
        assert site.provider.requests(request) == 1, f"lost effect: {request}"
    assert site.provider.known_keys() == requests, "an effect has no event"
    site.counters.add("events", len(expected))
    site.counters.add("effects", len(requests))

    with journal.open(site.journal, readonly=True) as j:
        for event in j.read(STREAM):
            assert event.data == expected.pop(event.op_id, None), f"changed or repeated event: {event.op_id}"
        assert not expected, f"lost events: {sorted(expected)}"
        assert list(j.unfinished()) == []
        assert list(j.verify(deep=True)) == []
    for command in (["status", site.journal], ["store", "verify", site.mirror]):
        result = cli.run(*command)
        assert result.exit_code == 0, result.output


def run(
    directory: Path,
    service_name: str,
    webhooks: list[Webhook],
    *,
    kills: int,
    losses: int,
    seed: int = 1,
    bug: str | None = None,
) -> dict[str, int]:
    """Run a campaign, check it, and return its counts. The kills that precede a loss are not counted."""
    site = Site(directory)
    site.create(webhooks)
    faults = ["kill"] * kills + ["loss"] * losses
    random.Random(seed).shuffle(faults)
    kill_moments = itertools.cycle(KILLS)
    loss_moments = itertools.cycle(LOSSES)
    with ForkServer() as processes:
        campaign = Campaign(site, processes, service_name, seed, bug)
        for number, fault in enumerate(faults):
            tenants.block(site, number // OUTAGE_FAULTS % tenants.TENANTS)
            if fault == "kill":
                campaign.kill_one(next(kill_moments))
            else:
                campaign.lose_journal(next(loss_moments))
        campaign.finish()
    check_end(site)
    return dict(sorted(site.counters.read().items()))
