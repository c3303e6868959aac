"""Three processes compete in the examples of docs/examples/tags, through kills and lossless failovers."""

import contextlib
import random
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Journal
from journal.errors import JournalUnavailableError
from tests.faults.chaos.faults import Faults, Server
from tests.faults.crash.support.injection import NEVER, CrashInjector, around
from tests.support.lines import append_line, read_lines
from tests.support.network import Stall
from tests.support.processes import KILLED, Process, Processes, receive_from_parent, send_to_parent
from tests.support.tag_examples import EXAMPLES, OPTIONS, Request, delay_commits, remove_tag_guards
from tests.support.threads import wait_for, wait_until

pytestmark = pytest.mark.slow

CLIENTS = 3
ROUNDS = 8
ROUNDS_MAX = 100  # The planted bug usually shows in the first round.
CRASH_POINTS = 4  # before and after each of a client's first two commits
READY = "ready"


def answer(j: Journal, request: Request, answers: Path) -> None:
    """Send a request until the server is available, and record the answer."""

    def try_once() -> bool:
        try:
            positions = request.send(j)
        except JournalUnavailableError:
            return False
        append_line(answers, [request.key, positions])
        return True

    wait_until(try_once)


def serve(location: str, answers: Path, *, has_guards: bool) -> None:
    """Send batches of requests. With each, the parent can choose a point around a commit at which to crash."""
    patch = pytest.MonkeyPatch()
    delay_commits(patch)
    if not has_guards:
        remove_tag_guards(patch)
    with journal.open(location, create=True, **OPTIONS) as j:
        injector = CrashInjector(NEVER)
        around(type(j._store), "commit", injector, lambda *_: "a commit")
        while True:
            send_to_parent(READY)
            message: Any = receive_from_parent()
            requests, crash_at = message
            injector.crash_at = injector.count + crash_at
            with injector.armed():
                for request in requests:
                    answer(j, request, answers)


class Competition:
    """The clients of one journal. A client that is killed is replaced, and its requests are sent again.

    Attributes:
        kills: The number of kills at each kind of point.
    """

    def __init__(self, processes: Processes, location: str, directory: Path, *, has_guards: bool = True) -> None:
        self.kills: Counter[object] = Counter()
        self._processes = processes
        self._location = location
        self._answers = directory / "answers"
        self._has_guards = has_guards
        self._rounds: Counter[str] = Counter()  # by example
        self._clients = [self._start_client() for _ in range(CLIENTS)]

    def run_round(self, name: str, crash_at: int = NEVER, meanwhile: Callable[[], object] = lambda: None) -> None:
        """Let the clients send the next requests of an example. One of them crashes if it reaches `crash_at`."""
        round_number = self._rounds[name]
        self._rounds[name] += 1
        victim = round_number % CLIENTS
        batches = [list(EXAMPLES[name].requests(round_number, number)) for number in range(CLIENTS)]
        for number, client in enumerate(self._clients):
            client.send((batches[number], crash_at if number == victim else NEVER))
        meanwhile()

        for number, client in enumerate(self._clients):
            if (message := client.receive()) == READY:
                continue
            self.kills[message] += 1
            assert client.wait() == KILLED
            self._processes.release(client)
            self._clients[number] = successor = self._start_client()
            successor.send((batches[number], NEVER))
            assert successor.receive() == READY

    def check(self) -> None:
        """Check the rules, and that the journal has exactly the events that the clients were told about."""
        with journal.open(self._location, create=True, **OPTIONS) as j:
            events = list(j.read())
            for name, rounds in self._rounds.items():
                EXAMPLES[name].check([event.data for event in events], rounds, CLIENTS)
            assert list(j.store.verify(deep=True)) == []

        accepted: dict[str, list[int]] = {}
        for key, positions in read_lines(self._answers):
            if positions:
                assert accepted.setdefault(key, positions) == positions, f"a retry of {key} got other events"
        stored: dict[str, list[int]] = {}
        for event in events:
            key = event.op_id.partition("#")[0]
            stored.setdefault(key, []).append(event.position)
        assert stored == accepted

    def _start_client(self) -> Process[None]:
        client = self._processes.start(serve, self._location, self._answers, has_guards=self._has_guards)
        assert client.receive() == READY
        return client


@pytest.fixture
def location(new_journal_location: Callable[[], str], processes: Processes) -> Iterator[str]:
    yield new_journal_location()
    processes.end()  # before the schema is dropped


def test_rules_hold_through_kills(processes: Processes, location: str, tmp_path: Path) -> None:
    competition = Competition(processes, location, tmp_path)

    for round_number in range(ROUNDS):
        for name in EXAMPLES:
            competition.run_round(name, crash_at=1 + round_number % CRASH_POINTS)

    competition.check()
    print(dict(competition.kills))
    assert competition.kills.keys() == {"before a commit", "after a commit"}


@pytest.fixture
def replicated(new_cluster: object, processes: Processes) -> Iterator[Server]:
    """Provide a primary with a synchronous standby. Requesting `new_cluster` deselects the test without PostgreSQL."""
    with contextlib.closing(Server(Faults(), random.Random(0), is_lossless=True)) as server:
        server.start()
        yield server
        processes.end()


@pytest.mark.postgres
def test_rules_hold_through_lossless_failovers(processes: Processes, replicated: Server, tmp_path: Path) -> None:
    proxy, url = replicated.connect()
    journal.open(url, create=True).close()
    competition = Competition(processes, url, tmp_path)

    def fail_over(stall: Stall) -> None:
        """Crash the primary when it has answered a commit, but the answer has not reached the client."""
        wait_for(stall.reached)
        try:
            replicated.fail_over()
        finally:
            stall.released.set()

    for name in EXAMPLES:
        competition.run_round(name, crash_at=2)
        stall = proxy.stall = Stall("reply", 0, skip=1)
        competition.run_round(name, meanwhile=partial(fail_over, stall))
        competition.run_round(name, crash_at=2)

    competition.check()


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize("name", EXAMPLES)
def test_rule_is_broken_without_the_guard_of_the_tag(
    processes: Processes, location: str, tmp_path: Path, name: str
) -> None:
    competition = Competition(processes, location, tmp_path, has_guards=False)

    with pytest.raises(AssertionError, match=r"^broken rule"):
        for _ in range(ROUNDS_MAX):
            competition.run_round(name)
            competition.check()
