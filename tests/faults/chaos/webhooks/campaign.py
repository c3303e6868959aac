"""Sends webhooks to four processes in batches, with one fault in each batch."""

import itertools
import json
from functools import partial

import journal
from tests.faults.chaos.supervisor import Summary, Supervisor
from tests.faults.chaos.webhooks import service
from tests.faults.chaos.webhooks.checks import check_end, check_not_interrupted
from tests.faults.chaos.webhooks.service import POLL_SECONDS, PROCESSES, Webhook, requests_of

KILLS = ("before-request", "after-request", "random", "after-append", "after-acknowledgement", "random")


def generate(count: int) -> list[Webhook]:
    """Return `count` webhooks, and a redelivery of every third one."""
    webhooks = []
    for number in range(count):
        webhook = {"delivery": f"delivery-{number}", "event": "push", "payload": {"commits": [{}] * (number % 2)}}
        webhooks.append(webhook)
        if number % 3 == 0:
            webhooks.append(webhook)
    return webhooks


def split(webhooks: list[Webhook], count: int) -> list[list[Webhook]]:
    """Return batches that each start with a new delivery, so that each one reaches every crash point."""
    first_lines: dict[str, int] = {}
    for line, webhook in enumerate(webhooks):
        first_lines.setdefault(webhook["delivery"], line)
    lines = list(first_lines.values())
    assert len(lines) >= count, "the input has fewer deliveries than there are faults"
    starts = [lines[index * len(lines) // count] for index in range(count)]
    return [webhooks[start:end] for start, end in itertools.pairwise([*starts, len(webhooks)])]


class Campaign:
    """The sender. Each method returns once the provider has all requests of its batch."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._crash_points = supervisor.site.crash_points
        self._sent = 0
        self._requests: set[str] = set()

    def kill_during(self, batch: list[Webhook], point: str) -> None:
        supervisor = self._supervisor
        kills_before = supervisor.kills
        if point == "random":
            self._send(batch)
            supervisor.kill_at_random(kills=1, pause_seconds_max=3 * POLL_SECONDS)
        else:
            self._crash_points.arm(point)
            self._send(batch)
            supervisor.run_until(lambda: supervisor.kills > kills_before)
        supervisor.run_until(self._has_all_requests)

    def stop_during(self, batch: list[Webhook]) -> None:
        """Stop a worker during a request that outlasts the timeouts, and check that no effect is interrupted."""
        supervisor = self._supervisor
        stops_before = supervisor.faults.kinds()["SIGTERM"]
        earlier_requests = set(self._requests)
        self._crash_points.arm("stop")
        self._send(batch)
        supervisor.run_until(lambda: supervisor.faults.kinds()["SIGTERM"] > stops_before)
        supervisor.run_until(self._has_all_requests)
        with journal.open(supervisor.location, readonly=True) as j:
            supervisor.run_until(lambda: not list(j.unfinished()))
            check_not_interrupted(j, self._requests - earlier_requests)

    def fail_over_during(self, batch: list[Webhook]) -> None:
        """Fail over while one worker has sent a request, and has not recorded its outcome."""
        self._crash_points.arm("await-failover")
        self._send(batch)
        self._supervisor.run_until(lambda: not self._crash_points.is_armed("await-failover"))
        self._supervisor.fail_over_once()
        self._supervisor.run_until(self._has_all_requests)

    def _send(self, batch: list[Webhook]) -> None:
        draft = self._supervisor.directory / "draft"
        for webhook in batch:
            self._requests.update(requests_of(webhook))
            draft.write_text(json.dumps(webhook))
            draft.rename(draft.with_name(f"webhook-{self._sent}"))
            self._sent += 1

    def _has_all_requests(self) -> bool:
        return self._requests <= set(self._supervisor.provider.delivered())


def run(supervisor: Supervisor, webhooks: list[Webhook] | None = None, *, kills: int, consumers: int) -> Summary:
    """Run four workers on one cursor through kills, timeouts, clean stops and, on PostgreSQL, a lossless failover."""
    webhooks = webhooks or generate(8 * kills)
    failovers = 0 if supervisor.server is None else 1
    batches = iter(split(webhooks, 2 * kills + failovers))
    for slot in range(PROCESSES):
        supervisor.start(partial(service.main, supervisor.site, slot, has_consumer=slot < consumers))
    campaign = Campaign(supervisor)
    for number in range(kills):
        if failovers and number == kills // 2:
            campaign.fail_over_during(next(batches))
        campaign.kill_during(next(batches), KILLS[number % len(KILLS)])
        campaign.stop_during(next(batches))
    supervisor.finish()
    check_end(supervisor.location, supervisor.provider, webhooks)
    return {"webhooks": len(webhooks), "requests": len(supervisor.provider.delivered()), **supervisor.counts()}
