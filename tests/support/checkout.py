"""A shop whose charges go wrong in four ways at once."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import journal
from journal import Committed, Intent, Journal

REFUSED = [f"refused-{number}" for number in range(3)]
EXPIRED = [f"expired-{number}" for number in range(20)]
DECLINED = ["declined-1", "declined-2"]
ORDERS = [*REFUSED, *EXPIRED, *DECLINED, "released"]


class Checkout:
    """Reserves stock and charges. An order's name says what happens to it, and a file has the provider's records."""

    def __init__(self, directory: Path) -> None:
        self.location = directory / "my shop"
        self.is_broken = True
        self._records = directory / "provider.txt"

    def cause_incident(self) -> None:
        """Let every charge go wrong, and then repair the network and the API key."""
        with journal.open(self.location, create=True) as j:
            j.append("killed", {}, op_id="killed")
            command = [sys.executable, "-m", __name__, str(self.location.parent)]
            assert subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode == 9
            for order in ORDERS:
                j.append(order, {}, op_id=order)
                self.recover(j)
        self.is_broken = False

    def recover(self, j: Journal) -> None:
        j.recover("buy", intents=self._intents)

    def assert_cleared(self) -> None:
        """Check that each card reached the provider once, except that of the order whose stock was released."""
        with journal.open(self.location, create=True) as j:
            self.recover(j)
            assert j.admin.attention() == j.admin.attention(failed=True) == []
        charged = [*REFUSED, *EXPIRED, *DECLINED, "killed"]
        expected = [f"{action} {order}" for action in ("reserve", "charge") for order in charged]
        records = self._records.read_text().splitlines()
        assert sorted(records) == sorted([*expected, "reserve released", "release released"])

    def _intents(self, event: Committed) -> list[Intent]:
        order = event.op_id

        def change_stock(action: str) -> Intent:
            return Intent(event.effect_key(action), run=partial(self._record, f"{action} {order}"), idempotent=False)

        def release(_failure: object) -> list[Intent]:
            return [change_stock("release")]

        charge = Intent(
            event.effect_key("charge"),
            run=partial(self._charge, order),
            idempotent=False,
            permanent=PermissionError,
            on_uncertain=None if order == "released" else "continue",
            on_permanent_failure=release if order == "released" else None,
        )
        return [change_stock("reserve"), charge]

    def _charge(self, order: str) -> None:
        if self.is_broken and order in REFUSED:
            raise OSError("connection refused")
        if self.is_broken and order in (*EXPIRED, "released"):
            raise PermissionError(f"HTTP 401 for {order}")
        self._record(f"charge {order}")
        if order in DECLINED:
            raise PermissionError(f"HTTP 402 for {order}")
        if self.is_broken:
            os._exit(9)

    def _record(self, line: str) -> None:
        with self._records.open("a") as file:
            print(line, file=file)


if __name__ == "__main__":
    shop = Checkout(Path(sys.argv[1]))
    shop.recover(journal.open(shop.location, create=True))
