"""A shop whose charges go wrong in four ways at once."""

import os
import subprocess
import sys
from pathlib import Path

import journal

REFUSED = [f"refused-{number}" for number in range(3)]
EXPIRED = [f"expired-{number}" for number in range(20)]
DECLINED = ["declined-1", "declined-2"]
ORDERS = [*REFUSED, *EXPIRED, *DECLINED, "released"]


class Checkout:
    """Reserves stock and charges. An order's name says what happens to it, and a file has the provider's records."""

    def __init__(self, directory: Path) -> None:
        self.location = directory / "my shop"
        self.app = journal.App(self.location)
        self.is_broken = True
        self._records = directory / "provider.txt"

        @self.app.effect
        def stock(action: str, order: str) -> None:
            self._record(f"{action} {order}")

        @self.app.effect(permanent=PermissionError)
        def charge(order: str) -> None:
            if self.is_broken and order in REFUSED:
                raise OSError("connection refused")
            if self.is_broken and order in (*EXPIRED, "released"):
                raise PermissionError(f"HTTP 401 for {order}")
            self._record(f"charge {order}")
            if order in DECLINED:
                raise PermissionError(f"HTTP 402 for {order}")
            if self.is_broken:
                os._exit(9)

        @self.app.handler
        def buy(order: str) -> None:
            stock("reserve", order)
            try:
                charge(order)
            except journal.EffectFailedError:
                if order == "released":
                    stock("release", order)
                raise

        self.buy = buy

    def _record(self, line: str) -> None:
        with self._records.open("a") as file:
            print(line, file=file)

    def cause_incident(self) -> None:
        """Park every order, and then repair the network and the API key."""
        self.buy.submit("killed", id="killed")
        command = [sys.executable, "-m", __name__, str(self.location.parent)]
        assert subprocess.run(command, cwd=Path(__file__).parents[2], check=False).returncode == 9
        self.buy.submit_all((order, order) for order in ORDERS)
        self.app.recover()
        self.is_broken = False

    def assert_cleared(self) -> None:
        """Check that each card reached the provider once, except that of the order whose stock was released."""
        self.app.recover()
        paid = [*REFUSED, *EXPIRED, "killed"]
        expected = [f"{action} {order}" for action in ("reserve", "charge") for order in paid + DECLINED]
        records = self._records.read_text().splitlines()
        assert sorted(records) == sorted([*expected, "reserve released", "release released"])
        assert {job.id for job in self.app.jobs(status="completed")} == set(paid)
        assert [job.id for job in self.app.jobs(status="parked")] == ["released"]


if __name__ == "__main__":
    Checkout(Path(sys.argv[1])).app.recover()
