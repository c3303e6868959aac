"""A service whose payouts were made after its last backup."""

from functools import partial
from pathlib import Path

import journal
from tests.support.cli import json_logger


class RestoredPayouts:
    """Makes twelve payouts with three effects each, and restores the backup from before them to `copy`."""

    def __init__(self, folder: Path, copy: Path | str) -> None:
        self.log = folder / "old.log"
        self.sent: list[tuple[str, str]] = []
        with journal.open(folder / "live", create=True, logger=json_logger(self.log)) as j:
            for number in range(12):
                j.append("payouts", {}, op_id=f"payout-{number}")
            j.store.backup(folder / "backup")
            self.recover(j)
        journal.restore(folder / "backup", copy)

    def recover(self, j: journal.Journal) -> journal.Settled:
        return j.recover("payouts", intents=self._intents, start="beginning")

    def _intents(self, event: journal.Committed) -> list[journal.Intent]:
        keys = [(name, event.op_id) for name in ("transfer", "book", "mail")]
        return [journal.Intent(key, run=partial(self.sent.append, key), idempotent=False) for key in keys]
