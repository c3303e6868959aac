"""A crash between a commit and its flush loses nothing that a caller has seen.

The WAL writer is suspended, so only a barrier flushes. The controls remove a barrier and must lose the commit.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from journal import Accepted, Journal, SequenceConflictError
from journal.errors import JournalUnavailableError
from tests.faults.postgres.audit import IS_FULL, Open
from tests.faults.postgres.crashes import crash_afterwards
from tests.support.journals import leave_open, sum_reducer
from tests.support.network import Proxy, Stall
from tests.support.postgres import Cluster, sql
from tests.support.postgres_modules import import_postgres
from tests.support.provider import FileProvider
from tests.support.stubs import unused
from tests.support.threads import BackgroundCall, BlockingStub, wait_for

Call = Callable[[Journal, str], Any]


def append(j: Journal, name: str) -> Any:
    return j.append(name, {"n": 1}, op_id="1")


def resolve(j: Journal, name: str) -> None:
    j.admin.resolve(
        name, Accepted(1, "resolve"), expected_position=j.store.history(name)[-1].position, actor="ann", reason="test"
    )


def conflict(j: Journal, name: str) -> int:
    with pytest.raises(SequenceConflictError) as caught:
        j.append(name, {"n": 1}, op_id="2", expected=9)
    return caught.value.sequence


# For each procedure, the calls that rely on its barrier, with the write that they observe.
CASES: dict[str, dict[str, tuple[Call, Call]]] = {
    "read_v6": {
        "read": (append, lambda j, name: list(j.read(name))),
        "cursor": (lambda j, name: j.save_cursor(name, 1), Journal.cursor),
        "head": (append, lambda j, _: j.head()),
        "wait": (append, lambda j, _: j._wait(0)),
        "log": (append, lambda j, _: list(j.store.log())),
        "load": (append, lambda j, name: j.load(name).state.n),
        "sequence": (append, Journal.sequence),
        "streams": (append, lambda j, _: j.streams()),
        "get_effect": (resolve, Journal.get_effect),
        "history": (resolve, lambda j, name: j.store.history(name)),
        "unfinished": (resolve, lambda j, _: j.unfinished()),
        "effects": (resolve, lambda j, _: list(j.effects())),
        "step": (lambda j, name: j.step(name, lambda: 1), lambda j, name: j.step(name, lambda: 2)),
    },
    "commit_v6": {
        "reuse": (resolve, lambda j, name: j.effect(name, run=unused())),
        "conflict": (append, conflict),
        "repeat": (append, append),
    },
}


def edit_procedure(cluster: Cluster, name: str, old: str, new: str) -> None:
    [(source,)] = sql(cluster.url, "SELECT pg_get_functiondef(%s::regproc)", name)
    assert source.count(old) == 1
    sql(cluster.url, source.replace(old, new))


def remove_barrier(cluster: Cluster, procedure: str) -> None:
    edit_procedure(cluster, procedure, "response.needs_barrier", "false")


@pytest.fixture(autouse=True)
def no_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the read that follows a heartbeat from running the barrier."""
    monkeypatch.setattr(import_postgres("owners"), "HEARTBEAT_SECONDS", 3_600)


@pytest.fixture
def unflushed_url(cluster: Cluster) -> str:
    """Return a URL whose commits fail just before their barrier."""
    barrier, check = "IF response.needs_barrier", "ASSERT current_setting('application_name') <> 'unflushed';"
    edit_procedure(cluster, "commit_v6", barrier, f"{check} {barrier}")
    return f"{cluster.url}?application_name=unflushed"


@pytest.mark.parametrize("has_barrier", [True, False], ids=["intact", "control"])
@pytest.mark.parametrize("procedure", CASES)
def test_observed_commit_survives_a_crash(
    cluster: Cluster, unflushed_url: str, open_journal: Open, procedure: str, has_barrier: bool
) -> None:
    if not has_barrier:
        remove_barrier(cluster, procedure)
    open_ = partial(open_journal, state=sum_reducer("n"))
    j = open_()
    for name, (write, read) in list(CASES[procedure].items())[: None if has_barrier or IS_FULL else 2]:
        leave_open(j, name)
        with j, open_(unflushed_url) as writer, crash_afterwards(cluster):
            with pytest.raises(JournalUnavailableError, match="assertion failed"):
                write(writer, name)
            seen = read(j, name)
        j = open_()
        assert (read(j, name) == seen) is has_barrier, name
    assert list(j.store.verify()) == []


@pytest.mark.parametrize("has_barrier", [True, False], ids=["intact", "control"])
def test_crash_repeats_no_effect_with_synchronous_commit_off(
    cluster: Cluster, open_journal: Open, provider: FileProvider, has_barrier: bool
) -> None:
    if not has_barrier:
        remove_barrier(cluster, "commit_v6")
    sql(cluster.url, "ALTER DATABASE postgres SET synchronous_commit = off")
    with open_journal() as j, crash_afterwards(cluster):
        provider.effect(j, "k")

    assert provider.effect(open_journal(), "k").via == "run"
    assert len(provider.deliveries("k")) == (1 if has_barrier else 2)


def test_state_that_a_hook_saw_before_a_crash_is_discarded(
    cluster: Cluster, proxy: Proxy, unflushed_url: str, open_journal: Open
) -> None:
    """A decision that is repeated after a conflict reads without the barrier."""
    first, second = BlockingStub(True), BlockingStub(True)
    j = open_journal(proxy.url, state=sum_reducer("n"), authorize=lambda _, __, state: (second if state.n else first)())
    other, writer = open_journal(), open_journal(unflushed_url)
    j.load("s")
    stall = proxy.stall = Stall("reply", 0)
    call = BackgroundCall(lambda: append(j, "s"))
    first.wait_until_entered()
    other.append("s", {"n": 10}, op_id="conflict")
    first.open()
    wait_for(stall.reached)
    with crash_afterwards(cluster):
        with pytest.raises(JournalUnavailableError):
            writer.append("s", {"n": 1_000}, op_id="lost")
        stall.released.set()
        second.wait_until_entered()
    replacement = other.append("s", {"n": 100}, op_id="kept")
    second.open()

    assert (replacement.position, call.result().position, j.load("s").state.n) == (2, 3, 111)


def test_owner_is_still_known_after_a_crash_just_after_open(cluster: Cluster, open_journal: Open) -> None:
    with crash_afterwards(cluster):
        j = open_journal()

    assert sql(cluster.url, "SELECT status FROM liveness WHERE owner = %s", j._store.owner) == [("alive",)]
