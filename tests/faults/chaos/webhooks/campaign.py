"""Sends webhooks to four processes in batches, with one fault in each batch, and checks the provider's ledger."""

import itertools
import json
import random
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import journal
from tests.faults.chaos.webhooks import service
from tests.faults.chaos.webhooks.service import CURSOR, POLL_SECONDS, PROCESSES, Webhook, read_ledger, requests_of
from tests.support.lines import read_lines
from tests.support.processes import KILLED, ForkServer, Process, Processes

KILLS = ("before-request", "after-request", "random", "after-append", "after-acknowledgement", "random")
TIMEOUT_SECONDS = 120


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
    """The sender, and the supervisor of the processes."""

    def __init__(self, directory: Path, location: str, processes: Processes, consumers: int) -> None:
        self._consumers = consumers
        self._directory = directory
        self._location = location
        self._processes = processes
        self._sent = 0
        self._requests: set[str] = set()
        self.kills = 0
        self.clean_stops = 0
        (directory / "ledger").touch()
        self._running = {slot: self._start(slot) for slot in range(PROCESSES)}

    def kill_during(self, batch: list[Webhook], point: str, rng: random.Random) -> None:
        kills_before = self.kills
        if point == "random":
            self._send(batch)
            time.sleep(rng.uniform(0, 3 * POLL_SECONDS))
            self._running[rng.randrange(PROCESSES)].kill()
        else:
            (self._directory / point).touch()
            self._send(batch)
        self._supervise(lambda: self.kills > kills_before)
        self._supervise(self._has_all_requests)

    def stop_during(self, batch: list[Webhook]) -> None:
        """Stop a process during a request that outlasts the timeouts, and check that no effect is interrupted."""
        stops_before = self.clean_stops
        earlier_requests = set(self._requests)
        (self._directory / "stop").touch()
        self._send(batch)
        self._supervise(lambda: self.clean_stops > stops_before)
        self._supervise(self._has_all_requests)
        with journal.open(self._location, readonly=True) as j:
            self._supervise(lambda: not list(j.unfinished()))
            for request in self._requests - earlier_requests:
                endings = [(each.phase, each.via) for each in j.history(request) if each.phase != "intent"]
                assert endings == [("accepted", "run")], f"{request} was interrupted: {endings}"

    def fail_over_during(self, batch: list[Webhook], fail_over: Callable[[], None]) -> None:
        """Fail over while one process has sent a request, and has not recorded its outcome."""
        fault = self._directory / "await-failover"
        fault.touch()
        self._send(batch)
        self._supervise(lambda: not fault.exists())
        (self._directory / "failover-started").touch()
        fail_over()
        (self._directory / "failover-ended").touch()
        self._supervise(self._has_all_requests)

    def finish(self) -> None:
        for _ in range(PROCESSES):
            self._publish(None)
        self._supervise(lambda: not self._running)

    def _start(self, slot: int) -> Process[bool]:
        return self._processes.start(service.main, str(self._directory), self._location, slot, self._consumers)

    def _send(self, batch: list[Webhook]) -> None:
        for webhook in batch:
            self._requests.update(requests_of(webhook))
            self._publish(webhook)

    def _publish(self, webhook: Webhook | None) -> None:
        draft = self._directory / "draft"
        draft.write_text(json.dumps(webhook))
        draft.rename(self._directory / f"webhook-{self._sent}")
        self._sent += 1

    def _has_all_requests(self) -> bool:
        return self._requests <= set(read_ledger(self._directory))

    def _supervise(self, is_done: Callable[[], bool]) -> None:
        """Replace each killed or stopped process until a condition holds."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_done():
            assert time.monotonic() < deadline, f"stuck; missing: {self._requests - set(read_ledger(self._directory))}"
            time.sleep(2 * POLL_SECONDS)
            for slot, process in list(self._running.items()):
                if process.poll() is None:
                    continue
                self._processes.release(process)
                if process.exit_code == KILLED:
                    self.kills += 1
                    self._running[slot] = self._start(slot)
                elif process.value():  # SIGTERM has stopped it.
                    self.clean_stops += 1
                    self._running[slot] = self._start(slot)
                else:
                    del self._running[slot]


def check(directory: Path, location: str, webhooks: list[Webhook]) -> None:
    by_id = {webhook["delivery"]: webhook for webhook in webhooks}
    with journal.open(location, readonly=True) as j:
        events = list(j.read())
        assert len(events) == len(by_id), "an event was repeated or lost"
        assert {event.op_id: event.data for event in events} == by_id
        expected = [request for event in events for request in requests_of(event.data)]
        assert read_ledger(directory) == expected, "a request was repeated, lost or out of order"
        assert list(j.verify(deep=True)) == []
        assert j.cursor(CURSOR) >= events[-1].position


def run(
    directory: Path,
    location: str,
    webhooks: list[Webhook],
    *,
    kills: int,
    consumers: int,
    fail_over: Callable[[], None] | None = None,
    seed: int = 1,
) -> dict[str, object]:
    """Run a campaign, check it, and return its counts. A clean stop follows each kill."""
    rng = random.Random(seed)
    faults = 2 * kills
    batches = iter(split(webhooks, faults + 1 if fail_over else faults))
    with ForkServer() as processes:
        campaign = Campaign(directory, location, processes, consumers)
        for number in range(kills):
            if fail_over and number == kills // 2:
                campaign.fail_over_during(next(batches), fail_over)
            campaign.kill_during(next(batches), KILLS[number % len(KILLS)], rng)
            campaign.stop_during(next(batches))
        campaign.finish()
    check(directory, location, webhooks)
    return {
        "webhooks": len(webhooks),
        "kills": campaign.kills,
        "clean stops": campaign.clean_stops,
        "requests": len(read_ledger(directory)),
        "stops": dict(Counter(read_lines(directory / "stops"))),
    }
