"""Scenarios run by `Peer`. Each reads commands from standard input and writes one JSON message per line."""

import json
import os
import shutil
import signal
import sys
import threading
import time
import traceback
import warnings
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec

import journal
from journal import Accepted, JournalError, NotPerformed, Uncertain
from journal.errors import EffectPrunedError, JournalClosedError
from tests.support.journals import Key, nested, sum_reducer
from tests.support.provider import FileProvider, to_key


def report(event: str, **fields: Any) -> None:
    """Send one message to the test."""
    os.write(1, (json.dumps({"event": event, "pid": os.getpid(), **fields}) + "\n").encode())


def read_command() -> str:
    """Return the next command, or an empty string at end of input."""
    return sys.stdin.readline().strip()


def die() -> None:
    os.kill(os.getpid(), getattr(signal, "SIGKILL", 1))


def perform(action: str, key: Key, provider: FileProvider, path: Path) -> None:
    """Perform one scripted action of a `run`, `reconcile` or step function."""
    if action == "deliver":
        provider.deliver(key)
    elif action == "listen":
        run_commands(path)
    elif action == "fork":
        fork_idle_child()
    elif action == "die":
        die()
    elif action == "absent":
        raise NotPerformed("injected failure")
    elif action == "interrupt":
        raise KeyboardInterrupt
    elif action == "raise":
        raise RuntimeError("injected failure")
    else:
        report(action)


def run_commands(path: Path) -> None:
    """Execute commands until "return" is received."""
    while (command := read_command()) != "return":
        if command == "copy":
            shutil.copytree(path, path.with_name("copy"))
            report("copied")
        elif command in ("raise", ""):
            raise RuntimeError("injected failure")
        elif command == "absent":
            raise NotPerformed("injected failure")
        else:
            raise KeyboardInterrupt


def fork_idle_child() -> None:
    """Fork an idle child that outlives this process."""
    child = os.fork()
    if child == 0:
        sys.stdin.close()
        os.close(1)
        while True:
            signal.pause()
    report("forked", child=child)


def call(
    path: str,
    *,
    provider: str,
    key: Any,
    method: str = "effect",
    run: list[str],
    reconcile: list[str] | None = None,
    request: Any = None,
    request_set: list[str] | None = None,
    wait: bool = False,
    after: str = "",
    options: dict[str, Any] | None = None,
    now: int | None = None,
) -> None:
    """Call `effect`, `run_effect` or `step` once. The proof is the PID of the process that ran it."""
    directory, fake_provider, effect_key = Path(path), FileProvider(Path(provider)), to_key(key)
    settings = dict(options or {})
    if now is not None:
        settings["clock"] = lambda: now

    def work() -> int:
        for action in run:
            perform(action, effect_key, fake_provider, directory)
        return os.getpid()

    def look_up() -> int | None:
        for action in reconcile or []:
            if action not in ("find", "prove"):
                perform(action, effect_key, fake_provider, directory)
        found = fake_provider.find(effect_key)
        if found is None and "prove" in (reconcile or []):
            raise NotPerformed("no record")
        return found

    with journal.open(path, create=True, grace=0, **settings) as j:
        report("opened")
        if wait:
            read_command()
        bound = set(request_set) if request_set is not None else request
        try:
            if method == "effect":
                outcome = j.effect(effect_key, run=work, reconcile=look_up, request=bound)
                if isinstance(outcome, Accepted):
                    report("accepted", proof=outcome.proof, via=outcome.via)
                else:
                    assert outcome == Uncertain()
                    report("uncertain")
            elif method == "run_effect":
                report("accepted", proof=j.run_effect(effect_key, work, request=bound))
            else:
                report("accepted", proof=j.step(effect_key, work))
        except BaseException as error:
            cause = error.__cause__
            formatted = "".join(traceback.format_exception(cause)) if cause else None
            report("raised", error=type(error).__name__, reason=getattr(error, "reason", None), cause=formatted)
        if after == "close":
            j.close()
            report("closed")
        read_command()


def append(
    path: str,
    *,
    provider: str,
    stream: str,
    op_ids: list[str],
    expected: int | None = None,
    wait: bool = False,
    after: str = "",
) -> None:
    """Append one operation per ID and report each result."""
    with journal.open(path, create=True) as j:
        report("opened")
        if wait:
            read_command()
        for op_id in op_ids:
            try:
                c = j.append(stream, {"op": op_id}, op_id=op_id, expected=expected)
            except JournalError as error:
                report("raised", error=type(error).__name__)
            else:
                assert not isinstance(c, journal.AlreadyCommitted)
                report("appended", op_id=op_id, position=c.position, sequence=c.sequence, repeated=c.repeated)
        if after == "die":
            die()
        read_command()


def append_with_state(path: str, *, provider: str, version: int, snapshot_every: int) -> None:
    """Append each number received, using a subtracting reducer, and report the state."""
    reducer = journal.Reducer(
        lambda: 0, lambda state, entry: state - entry["n"], int, snapshot_every=snapshot_every, version=version
    )
    with journal.open(path, create=True, state=reducer) as j:
        while number := read_command():
            j.append("s", {"n": int(number)}, op_id=number)
            report("loaded", state=j.load("s").state)


def tally(path: str, *, provider: str, fields: list[str], snapshot_every: int) -> None:
    """Append each number received, or compact on "compact", and report the state."""
    reducer = sum_reducer(*fields, snapshot_every=snapshot_every, upgrade=lambda old: {f: old[f] for f in fields})
    with journal.open(path, create=True, state=reducer) as j:
        while command := read_command():
            try:
                if command == "compact":
                    j.store.compact("s", j.head())
                else:
                    j.append("s", {"n": int(command)}, op_id=command)
                report("loaded", state=msgspec.structs.asdict(j.load("s").state))
            except JournalError as error:
                report("raised", error=type(error).__name__, message=str(error))


def flood(path: str, *, provider: str) -> None:
    """Append until killed."""
    with journal.open(path, create=True) as j:
        report("opened")
        count = 0
        while True:
            count += 1
            j.append("flood", count, op_id=str(count))


def look(path: str, *, provider: str, options: dict[str, Any] | None = None) -> None:
    """Report the contents of the journal, or the error from opening it."""
    try:
        with journal.open(path, create=True, **(options or {})) as j:
            operations = [[c.stream, c.sequence, c.position, c.data] for c in j.read()]
            records = [[r.key, r.phase, r.attempts, r.proof] for r in j.effects()]
            report("looked", head=j.head(), operations=operations, records=records)
    except (JournalError, OSError) as error:
        report("raised", error=type(error).__name__, message=str(error))


def write(path: str, *, provider: str) -> None:
    """Append each command received and save a cursor with the same name."""
    with journal.open(path, create=True) as j:
        report("opened")
        while command := read_command():
            c = j.append("written", command, op_id=command)
            j.save_cursor(command, c.position)
            report("written", position=c.position)


def _exit_status(child: int) -> int:
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def fork_use(path: str, *, provider: str) -> None:
    """Call each method of an inherited handle in a forked child and report the exit status."""
    j = journal.open(path, create=True)
    j.append("s", 1, op_id="before")
    operations, effects, findings = j.read(), j.effects(), j.store.verify()
    calls: dict[str, Callable[[], Any]] = {
        "append": lambda: j.append("s", 2, op_id="child"),
        "append_all": lambda: j.append_all("s", [("child", 2)]),
        "read": lambda: list(j.read()),
        "streams": j.streams,
        "head": j.head,
        "effect": lambda: j.effect("k", run=lambda: 1, reconcile=lambda: None),
        "run_effect": lambda: j.run_effect("k", lambda: 1),
        "step": lambda: j.step("k", lambda: 1),
        "record": lambda: j.get_effect("k"),
        "unfinished": j.unfinished,
        "effects": lambda: list(j.effects()),
        "history": lambda: j.store.history("k"),
        "clear_effect": lambda: j.clear_effect("k", reason="r"),
        "prune_effects": lambda: j.store.prune_effects(older_than=timedelta(days=1)),
        "recover": lambda: j.recover(0, intents=lambda _: []),
        "save_cursor": lambda: j.save_cursor("c", 1),
        "cursor": lambda: j.cursor("c"),
        "backup": lambda: j.store.backup(f"{path}.copy"),
        "vacuum": j.store.vacuum,
        "reindex": j.store.reindex,
        "restored": j.admin.restored,
        "confirm_restored": lambda: j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored"),
        "read, from before": lambda: list(operations),
        "effects, from before": lambda: list(effects),
        "verify": lambda: list(j.store.verify()),
        "verify, from before": lambda: list(findings),
    }
    for name, method in calls.items():
        child = os.fork()
        if child == 0:
            try:
                method()
            except JournalClosedError as error:
                assert str(error)
                sys.exit(3)  # Normal interpreter shutdown must not affect the parent.
            sys.exit(4)
        report("child", method=name, status=_exit_status(child))
        j.append("s", name, op_id=name)
    report("parent", head=j.head(), operations=[c.data for c in j.read()])
    j.close()


def fork_open(path: str, *, provider: str) -> None:
    """Fork with an open journal, then reopen it and append in the child."""
    j = journal.open(path, create=True)
    j.append("s", "before", op_id="before")
    child = os.fork()
    if child == 0:
        with journal.open(path) as own:
            own.append("s", "child", op_id="child")
        sys.exit(3)
    status = _exit_status(child)
    j.append("s", "after", op_id="after")
    report("parent", status=status, operations=[c.data for c in j.read()])
    j.close()


def fork_busy(path: str, *, provider: str) -> None:
    """Fork repeatedly while a thread appends. Each child reopens the journal and appends."""
    j = journal.open(path, create=True)
    stop = threading.Event()
    counts: list[int] = []

    def work() -> None:
        count = 0
        while not stop.is_set():
            count += 1
            j.append("parent", count, op_id=str(count))
        counts.append(count)

    thread = threading.Thread(target=work)
    thread.start()
    statuses = []
    for index in range(20):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # Forking with threads is intentional.
            child = os.fork()
        if child == 0:
            signal.alarm(60)
            with journal.open(path) as own:
                own.append("child", index, op_id=str(index))
            os._exit(3)
        statuses.append(_exit_status(child))
    stop.set()
    thread.join()
    operations = [c.data for c in j.read("child")]
    parents = [c.data for c in j.read("parent")] == list(range(1, counts[0] + 1))
    report("parent", statuses=statuses, operations=operations, is_whole=parents)
    j.close()


def close_before_the_child(path: str, *, provider: str) -> None:
    """Fork with an open journal and close it while the child is still alive."""
    j = journal.open(path, create=True)
    child = os.fork()
    if child == 0:
        while read_command():
            time.sleep(0)
        os._exit(0)
    j.close()
    report("closed")
    assert _exit_status(child) == 0


def hold(path: str, *, provider: str, readonly: bool) -> None:
    """Keep the journal open until a command is received."""
    with journal.open(path, create=True, readonly=readonly):
        report("opened")
        read_command()
    report("closed")
    read_command()


def fork_and_replace(path: str, *, provider: str) -> None:
    """Fork repeatedly while a thread replaces the data file. Each child reopens the journal and appends."""
    j = journal.open(path, create=True)
    for index in range(50):
        j.append("s", index, op_id=str(index))
    rejected: list[JournalError] = []

    def replace(index: int) -> None:
        try:
            (j.store.vacuum if index % 2 else j.store.reindex)()
        except journal.errors.JournalBusyError as error:  # the child has it open
            rejected.append(error)

    statuses = []
    for index in range(30):
        thread = threading.Thread(target=replace, args=(index,))
        thread.start()
        for _ in range(index * 20):
            os.sched_yield()
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # as in `fork_busy`
            child = os.fork()
        if child == 0:
            signal.alarm(60)
            with journal.open(path) as own:
                own.append("child", index, op_id=str(index))
            os._exit(3)
        statuses.append(_exit_status(child))
        thread.join()
    operations = [c.data for c in j.read("child")]
    report(
        "parent", statuses=statuses, operations=operations, findings=len(list(j.store.verify())), rejected=len(rejected)
    )
    j.close()


def grow(path: str, *, provider: str) -> None:
    """Append 40 operations of 1 MiB each."""
    with journal.open(path, create=True) as j:
        for index in range(40):
            j.append("large", "x" * 1024 * 1024, op_id=str(index))
        report("grown", head=j.head())


def contend(path: str, *, provider: str, method: str) -> None:
    """Commit from 16 threads with the shortest possible thread switch interval."""
    sys.setswitchinterval(1e-6)
    with journal.open(path, create=True) as j:

        def work(number: int) -> None:
            for index in range(60):
                if method == "append":
                    j.append("s", index, op_id=f"{number}-{index}")
                else:
                    j.effect((number, index), run=lambda: index, reconcile=lambda: None)  # noqa: B023 - called at once

        threads = [threading.Thread(target=work, args=(number,)) for number in range(16)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        report("ended", head=j.head())


def clear_and_rerun(path: str, *, provider: str, key: Any) -> None:
    """Clear an effect and run it again, with this PID as proof."""
    effect_key = to_key(key)
    with journal.open(path, create=True) as j:
        j.clear_effect(effect_key, reason="retry")
        outcome = j.effect(effect_key, run=os.getpid, reconcile=lambda: None)
        assert isinstance(outcome, Accepted)
        report("accepted", proof=outcome.proof, via=outcome.via)


def prune(path: str, *, provider: str, name: str, count: int) -> None:
    """Run effects on shared keys while pruning, and report how many ran or were skipped."""
    with journal.open(path, create=True) as j:
        report("opened")
        read_command()
        ran: list[int] = []
        skipped = pruned = 0
        for number in range(count):
            j.append(name, number, op_id=str(number))
            before = len(ran)
            try:
                j.run_effect(("shared", number), lambda: ran.append(number))  # noqa: B023 - called at once
            except EffectPrunedError:
                skipped += 1
            else:
                skipped += len(ran) == before
            if number % 10 == 0:
                pruned += j.store.prune_effects(older_than=timedelta(0))
        report("ended", ran=len(ran), skipped=skipped, pruned=pruned)
        read_command()


def try_values(path: str, *, provider: str) -> None:
    """Pass a deeply nested value to each method and report the errors."""
    deep = nested(100_000)
    with journal.open(path, create=True) as j:
        report("opened")
        attempts: dict[str, Callable[[], Any]] = {
            "append": lambda: j.append("s", deep, op_id="1"),
            "effect": lambda: j.effect("e", run=lambda: deep, reconcile=lambda: None),
            "request": lambda: j.effect("q", run=lambda: 1, reconcile=lambda: None, request=deep),
            "run_effect": lambda: j.run_effect("r", lambda: deep),
            "step": lambda: j.step("s", lambda: deep),
        }
        for name, function in attempts.items():
            try:
                function()
            except Exception as error:
                report("raised", method=name, error=type(error).__name__, reason=getattr(error, "reason", None))
            else:
                report("returned", method=name)


def wait_for_ever(path: str, *, provider: str) -> None:
    with journal.open(path, create=True):
        report("opened")
        while read_command():
            time.sleep(0)


def compact(path: str, *, provider: str, stream: str, through: int) -> None:
    with journal.open(path, create=True) as j:
        report("compacted", floor=j.store.compact(stream, through))


def consume(path: str, *, provider: str) -> None:
    """Report each event that the consumer "mail" handles in this process."""

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("mail"), lambda: report("sent", op_id=event.op_id))]

    with journal.open(path, create=True) as j, j.consumer("mail", intents=intents, start="beginning") as done:
        done.result()


class Ordered(msgspec.Struct, tag=True):
    pass


class Cancelled(msgspec.Struct, tag=True):
    pass


def old_release(path: str, *, provider: str, concurrency: int) -> None:
    """Run a consumer and a projection that know only `Ordered` and `Cancelled`, and report what they handle."""

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("mail"), lambda: report("sent", op_id=event.op_id))]

    applied = [0]
    with (
        journal.open(path, create=True, events=Ordered | Cancelled) as j,
        j.consumer("mail", intents=intents, start="beginning", concurrency=concurrency),
        j.projection("orders", apply=lambda page: applied.append(page[-1].position), checkpoint=lambda: applied[-1]),
    ):
        report("ready")
        read_command()


SCENARIOS: dict[str, Callable[..., None]] = {
    "call": call,
    "append": append,
    "append_with_state": append_with_state,
    "tally": tally,
    "flood": flood,
    "look": look,
    "write": write,
    "fork_use": fork_use,
    "fork_open": fork_open,
    "fork_busy": fork_busy,
    "fork_and_replace": fork_and_replace,
    "close_before_the_child": close_before_the_child,
    "hold": hold,
    "grow": grow,
    "contend": contend,
    "clear_and_rerun": clear_and_rerun,
    "prune": prune,
    "try_values": try_values,
    "wait_for_ever": wait_for_ever,
    "compact": compact,
    "consume": consume,
    "old_release": old_release,
}


def run_with_pipes(scenario: str, arguments: str, commands: Path, messages: Path) -> None:
    """Run a scenario in a child of the fork server, with two named pipes as its standard input and output."""
    for path, flags, standard in ((commands, os.O_RDONLY, 0), (messages, os.O_WRONLY, 1)):
        descriptor = os.open(path, flags)
        os.dup2(descriptor, standard)
        os.close(descriptor)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # The fork server ignores it.
    try:
        SCENARIOS[scenario](**json.loads(arguments))
    except Exception:
        traceback.print_exc()  # as a new interpreter would
        raise


if __name__ == "__main__":
    SCENARIOS[sys.argv[1]](**json.loads(sys.argv[2]))
