"""Kill each system during a charge, restart it, and print the bank's counts.

The order isn't sent again after the restart, so each library has to find its own unfinished work. The idempotency key
consists of the workflow and step IDs in DBOS, and of the aggregate's ID and version in `eventsourcing`.
"""

import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from benchmarks.kill.bank import CASES, Bank
from benchmarks.support.measure import Options, installed_version, print_table, progress

PEERS = {"dbos": "DBOS", "eventsourcing": "`eventsourcing`"}
TIMEOUT_SECONDS = 120
"""A process needs a few seconds. This only ends one that hangs."""

CAPTION = """\
The charges for one order, as the provider counted them. The right number is 1. Unless the row says otherwise,
each service was killed with SIGKILL after charging but before saving the receipt, and was then restarted."""
NOTES = """
*Uncertain* means that the journal does not know whether the charge happened, and that the order waits for an operator.
With no key and no lookup, the journal's `Intent` has no options. Where the provider accepts keys, every library sends
one, and the `Intent` also declares with `idempotent=` how long the provider remembers it. Without that declaration,
the journal wouldn't repeat the request. The other libraries have no such option.
A lookup asks the provider whether the charge exists. The journal calls it as `reconcile` after a crash, while the other
libraries call it before every charge. They charge whenever it finds nothing. The journal only does so if the lookup
raises `NotPerformed`, and after a grace period, which is a minute by default and a second here."""


def _run_service(arguments: list[str], *, expected_status: int) -> str:
    command = [sys.executable, "-m", "benchmarks.kill.service", *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if result.returncode != expected_status:
        raise RuntimeError(f"{arguments} ended with {result.returncode} instead of {expected_status}:\n{result.stderr}")
    return result.stdout.strip()


def _kill_and_restart(disk: Path, name: str, system: str) -> str:
    """Return one cell of the table."""
    case = CASES[name]
    directory = disk / f"{name}-{system}"
    directory.mkdir()
    arguments = [system, name, str(directory)]

    _run_service([*arguments, "start"], expected_status=-signal.SIGKILL)
    if case.key_expires:
        time.sleep(case.key_seconds)
    state = _run_service([*arguments, "restart"], expected_status=0)

    bank = Bank(directory, case)
    charges = bank.count_charges()
    requests = bank.count_requests()
    cell = str(charges)
    if requests != charges:
        cell += f" ({requests} requests)"
    if state != "done":
        cell += f", {state}"
    return cell


def run(options: Options) -> None:
    """Print one row for each case, and one column for each installed system."""
    systems = {"journal": "effect-journal"}
    for package, title in PEERS.items():
        if version := installed_version(package):
            systems[package] = f"{title} {version}"

    rows = []
    with ThreadPoolExecutor(len(systems)) as pool:  # Nothing is timed, so the systems can share the machine.
        for name, case in CASES.items():
            if options.selects(name):
                progress(case.title)
                cells = pool.map(partial(_kill_and_restart, options.disk, name), systems)
                rows.append([case.title, *cells])
    print_table(CAPTION, ["Case", *systems.values()], rows)
    print(NOTES)
