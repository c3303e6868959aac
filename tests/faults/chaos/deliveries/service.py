"""A multithreaded service that appends and runs effects until it is killed.

The seed determines each thread's actions, but not how the threads interleave.
"""

import random
import threading
import traceback
import uuid
from typing import get_args

import journal
from journal import Committed, EffectFailedError, EffectUnresolvedError, NotPerformed
from tests.faults.crash.support.service import STREAM, Delivery, ProviderFailure, Service, Workspace
from tests.faults.crash.support.state import CURSOR, GROUP, GROUP_SIZE
from tests.support.processes import send_to_parent
from tests.support.provider import KINDS

THREADS = 4
ROUNDS_MAX = 100_000  # Bounds the lifetime of an orphaned worker.
FAILURES: tuple[ProviderFailure, ...] = get_args(ProviderFailure)


def work(workspace: Workspace) -> None:
    name = uuid.uuid4().hex
    with workspace.open() as j:
        catch_up(j, workspace)
        send_to_parent("ready")
        threads = [
            threading.Thread(
                target=run_thread, args=(j, workspace, f"{name}.{index}", random.Random(random.getrandbits(64)))
            )
            for index in range(THREADS)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


def catch_up(j: journal.Journal, workspace: Workspace) -> None:
    """Recover from the saved cursor and save the new one."""
    settled = j.recover(j.cursor(CURSOR), intents=Service(workspace, check_intent=False).intents)
    if settled > j.cursor(CURSOR):
        j.save_cursor(CURSOR, settled)


def run_thread(j: journal.Journal, workspace: Workspace, name: str, rng: random.Random) -> None:
    """Perform random actions, and record any unexpected exception as a violation."""
    own: list[Committed] = []
    for index in range(ROUNDS_MAX):
        try:
            random_action(j, workspace, f"{name}.{index}", rng, own)
        except (EffectUnresolvedError, EffectFailedError, ConnectionError, NotPerformed):
            pass  # An injected provider failure. The next recovery settles the effect.
        except BaseException:
            workspace.record_violation(traceback.format_exc())
            raise


def random_action(
    j: journal.Journal, workspace: Workspace, name: str, rng: random.Random, own: list[Committed]
) -> None:
    service = Service(workspace, check_intent=False, failure=rng.choice([None, None, None, *FAILURES]))
    match rng.choices(["one", "group", "again", "other", "step", "catch up"], [8, 2, 2, 2, 1, 1])[0]:
        case "one":
            own.append(service.append(j, rng.choice(KINDS), name))
            service.settle(j, own[-1])
        case "group":
            operations = [(f"{GROUP}{name} {index}", Delivery(rng.choice(KINDS))) for index in range(GROUP_SIZE)]
            for committed in j.append_all(STREAM, operations):
                assert isinstance(committed, Committed)
                workspace.acknowledge("append", committed.op_id, [committed.position, committed.sequence])
                own.append(committed)
        case "again" if own:
            again = rng.choice(own)
            service.append(j, again.data.provider, again.op_id)
            service.settle(j, again)
        case "other":
            # Another thread or process may be running this effect.
            for committed in j.read(after=max(0, j.head() - rng.randrange(1, 40)), limit=1):
                service.settle(j, committed)
        case "step":
            key = f"step {rng.randrange(50)}"
            value = j.step(key, lambda: {"computed by": name})
            workspace.acknowledge("step", key, value)
        case "catch up":
            catch_up(j, workspace)
