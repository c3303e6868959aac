"""The files of a campaign: its input, the journal, the mirror, and what clients have seen."""

import json
from pathlib import Path

from journal import Committed
from tests.faults.chaos.site import Site
from tests.faults.chaos.webhooks.service import Webhook

PROCESSES = 3
_ACKNOWLEDGED_COUNTER = "acknowledged by {slot}"


class MirrorSite(Site):
    @property
    def journal(self) -> Path:
        return Path(self.location)

    @property
    def deletion_marker(self) -> Path:
        """A file that exists while the campaign deletes the journal under running workers."""
        return self.directory / "deleting"

    @property
    def mirror(self) -> Path:
        return self.directory / "mirror"

    @property
    def _input(self) -> Path:
        return self.directory / "input"

    @property
    def _seen(self) -> Path:
        return self.directory / "seen"

    def create(self, webhooks: list[Webhook]) -> None:
        for directory in (self.mirror, self._input, self._seen):
            directory.mkdir()
        for line, webhook in enumerate(webhooks):
            (self._input / str(line)).write_text(json.dumps(webhook))
        self.counters.add("input lines", len(webhooks))

    def webhook(self, number: int) -> Webhook:
        """Return a line of the input, which repeats with new IDs so that the service never runs out of work."""
        repetition, line = divmod(number, self.counters.get("input lines"))
        webhook: Webhook = json.loads((self._input / str(line)).read_text())
        webhook["delivery"] += f"-{repetition}"
        return webhook

    def acknowledge(self, slot: int) -> None:
        """Record that a process has stored its next webhook."""
        self.counters.add(_ACKNOWLEDGED_COUNTER.format(slot=slot))

    def count_acknowledged(self, slot: int) -> int:
        return self.counters.get(_ACKNOWLEDGED_COUNTER.format(slot=slot))

    def acknowledged_webhooks(self, slot: int) -> list[Webhook]:
        count = self.count_acknowledged(slot)
        return [self.webhook(slot + PROCESSES * index) for index in range(count)]

    def add_seen(self, event: Committed) -> None:
        """Record that an event was acknowledged or read. Unlike a line, a file's name cannot be cut short by a kill."""
        (self._seen / f"{event.position} {event.at_ns} {event.op_id}").touch()

    def seen(self) -> set[tuple[int, int, str]]:
        names = [path.name.split(" ", 2) for path in self._seen.iterdir()]
        return {(int(position), int(at), op_id) for position, at, op_id in names}
