"""The equivalent of `with_journal` in `eventsourcing`, which saves an intent and an outcome too."""

import sys
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

from eventsourcing.application import Application
from eventsourcing.domain import DomainEvent

from benchmarks.support.peer_effects import Effects


class _Happened(DomainEvent):
    data: str


def main(directory: str) -> None:
    """Run the program."""
    sent: list[Any] = []
    settings = {"PERSISTENCE_MODULE": "eventsourcing.sqlite", "SQLITE_DBNAME": str(Path(directory, "events.db"))}
    with closing(Application(settings)) as app, closing(Effects(directory, app, sent.append)) as effects:
        app.save(_Happened(originator_id=uuid4(), originator_version=1, timestamp=datetime.now(UTC), data="started"))
        effects.pull_and_process(app.name)
        print(*sent, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
