"""Where each new process of the shop runs, and with which release."""

import time
from typing import Final

from tests.faults.chaos.faults import Faults
from tests.faults.chaos.shop.service import work
from tests.faults.chaos.shop.site import ShopSite
from tests.faults.chaos.supervisor import Supervisor
from tests.support.processes import Process

DOWNTIME_SECONDS_MAX: Final = 0.5


def current_release(faults: Faults) -> int:
    """Return the release for a new worker. Deployments grow rarer, so that a run of any length has several."""
    kinds = faults.kinds()
    return (kinds["SIGKILL"] + kinds["SIGTERM"]).bit_length()


class Host:
    """The machine of one worker. Half of the restarts replace it."""

    def __init__(self, supervisor: Supervisor, site: ShopSite, bug: str | None) -> None:
        self._supervisor = supervisor
        self._site = site
        self._bug = bug
        self._name = ""

    def launch(self) -> Process[None]:
        rng = self._supervisor.rng
        is_restart = bool(self._name)
        if is_restart:
            time.sleep(rng.uniform(0, DOWNTIME_SECONDS_MAX))
        # On the same host, the new process can see that the old one is dead. Other hosts only notice its silence.
        if not is_restart or rng.random() < 0.5:
            self._name = f"host-{rng.getrandbits(32):x}"
        release = current_release(self._supervisor.faults)
        process = self._supervisor.processes.start(work, self._site, self._name, release, self._bug)
        process.receive()
        return process
