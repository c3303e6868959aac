"""Kills one worker at a time, or kills all of them and deletes their journal."""

import itertools
import shutil
import time
from functools import partial

import journal
from journal._backends.lmdb.mirror.format import read_last_mark
from tests.faults.chaos.mirror import service, tenants
from tests.faults.chaos.mirror.checks import check_end, check_nothing_lost
from tests.faults.chaos.mirror.site import PROCESSES, MirrorSite
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.chaos.webhooks.campaign import generate
from tests.faults.chaos.webhooks.service import Webhook
from tests.support import cli

# The moments of the faults, which are used in turn.
KILLS = ("after-frame", "random", "mid-frame", "random", "after-request", "random", "before-request")
LOSSES = ("after-request", "after-frame", "while-running", "after-acknowledgement", "mid-frame", "random")
BUGS = ("stale-mirror", "empty-redo")
OUTAGE_FAULTS = 10
"""For a consumer, another tenant is blocked after this many faults."""
DELAY_SECONDS_MAX = 0.02


def generate_large() -> list[Webhook]:
    """Return webhooks that are large enough for a short campaign to switch the mirror's files."""
    return [webhook | {"padding": "x" * 20_000} for webhook in generate(30)]


class Campaign:
    def __init__(self, supervisor: Supervisor, site: MirrorSite, service_name: str, bug: str | None) -> None:
        self._supervisor = supervisor
        self._site = site
        self._service_name = service_name
        self._rng = supervisor.rng
        self._bug = bug

    def kill_one(self, moment: str) -> None:
        working_slots = self._resume()
        if moment == "random":
            self._supervisor.workers[self._rng.choice(working_slots)].kill()
        else:
            self._site.crash_points.arm(moment)
            self._supervisor.wait_until(lambda: len(self._supervisor.running()) < PROCESSES)
        self._site.counters.add("kills")

    def lose_journal(self, moment: str) -> None:
        """Kill all processes, delete the journal, and restore it with one command."""
        site = self._site
        self._resume()
        if self._service_name == "consumer":
            with journal.open(site.journal, readonly=True) as j:
                self._supervisor.wait_until(lambda: tenants.count_passed(j) > 0)
        if self._bug == "stale-mirror":
            self._roll_back_mirror()
        elif moment == "while-running":
            site.deletion_marker.touch()
            # A worker that is just starting can create files in the directory meanwhile. We delete those below.
            shutil.rmtree(site.journal, ignore_errors=True)
            time.sleep(self._rng.uniform(0, DELAY_SECONDS_MAX))
            self._supervisor.kill_all()
            site.deletion_marker.unlink()
        elif moment == "random":
            self._supervisor.kill_all()
        else:
            site.crash_points.arm(moment, [worker.process.pid for worker in self._supervisor.running()])
            self._supervisor.wait_until(lambda: not self._supervisor.running())
        if site.journal.exists():
            shutil.rmtree(site.journal)
        if not read_last_mark(str(site.mirror)).has_base:
            site.counters.add("losses during a switch")
        result = cli.run("store", "restore", site.mirror, site.journal, "--lossless")
        assert result.exit_code == 0, f"the restore failed: {result.output}"
        site.counters.add("losses")
        check_nothing_lost(site, self._supervisor.provider)

    def finish(self) -> None:
        tenants.block(self._site, None)
        self._resume()
        self._supervisor.finish()

    def _roll_back_mirror(self) -> None:
        """Replace the mirror with a copy that lacks the last few commits."""
        self._supervisor.kill_all()
        copy = shutil.copytree(self._site.mirror, self._site.directory / "copy")
        copied_at = time.time_ns()
        self._resume()
        self._supervisor.wait_until(lambda: any(at > copied_at for _, at, _ in self._site.seen()))
        self._supervisor.kill_all()
        shutil.rmtree(self._site.mirror)
        copy.rename(self._site.mirror)

    def _resume(self) -> list[int]:
        """Replace the killed processes, and wait for progress. Return the slots that have stored a webhook."""
        earlier = acknowledged(self._site)
        self._supervisor.restart_dead()
        self._supervisor.wait_until(lambda: acknowledged(self._site) != earlier)
        time.sleep(self._rng.uniform(0, DELAY_SECONDS_MAX))
        return [slot for slot, count in enumerate(acknowledged(self._site)) if count > earlier[slot]]


def acknowledged(site: MirrorSite) -> list[int]:
    """Return how many webhooks each process has acknowledged."""
    return [site.count_acknowledged(slot) for slot in range(PROCESSES)]


def run(
    supervisor: Supervisor,
    service_name: str,
    webhooks: list[Webhook] | None = None,
    *,
    kills: int,
    losses: int,
    bug: str | None = None,
) -> Summary:
    """Kill the workers of a service with a mirror, delete its journal, and restore it with `--lossless`."""
    site = MirrorSite(supervisor.location, supervisor.directory)
    site.create(webhooks or generate_large())
    faults = ["kill"] * kills + ["loss"] * losses
    supervisor.rng.shuffle(faults)
    kill_moments = itertools.cycle(KILLS)
    loss_moments = itertools.cycle(LOSSES)
    tenants.block(site, 0)
    for slot in range(PROCESSES):
        supervisor.start(partial(service.main, site, service_name, slot, bug))
    campaign = Campaign(supervisor, site, service_name, bug)
    for number, fault in enumerate(faults):
        tenants.block(site, number // OUTAGE_FAULTS % tenants.TENANTS)
        if fault == "kill":
            campaign.kill_one(next(kill_moments))
        else:
            campaign.lose_journal(next(loss_moments))
    campaign.finish()
    check_end(site, supervisor.provider)
    return supervisor.counts()
