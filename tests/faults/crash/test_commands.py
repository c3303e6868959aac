"""Three processes race to execute transfers. One is killed in each round, and every request is retried."""

import random
import uuid
from collections import Counter, defaultdict
from pathlib import Path
from typing import Any, NamedTuple

import pytest

import journal
from journal import Committed, Journal, Reducer, Refused, Transaction
from tests.faults.crash.support.injection import CrashInjector, around
from tests.support.lines import append_line, read_lines
from tests.support.processes import KILLED, Process, Processes, receive_from_parent, send_to_parent

pytestmark = pytest.mark.slow

KILLS = 60
WORKERS = 3
ACCOUNTS = ("ann", "bob", "cat")
DEPOSIT_CENTS = 100
KILL_DELAY_SECONDS_MAX = 0.005
BALANCE = Reducer(int, lambda total, event: total + event["cents"], int)


class Request(NamedTuple):
    key: str
    sender: str
    recipient: str
    cents: int


def transfer(tx: Transaction, sender: str, recipient: str, cents: int) -> None:
    balance = tx.load(sender)
    if balance < cents:
        raise Refused("insufficient funds")
    run = uuid.uuid4().hex  # Each run makes different events, so only the key can identify a retry.
    tx.append(sender, {"cents": -cents, "run": run, "before": balance})
    tx.append(recipient, {"cents": cents, "run": run})


def describe(events: list[Any]) -> list[Any]:
    return [[event.position, event.stream, event.data, event.metadata] for event in events]


def answer(j: Journal, request: Request, round_number: int) -> dict[str, Any]:
    key, sender, recipient, cents = request
    try:
        events = j.execute(transfer, sender, recipient, cents, key=key, metadata={"round": str(round_number)})
    except Refused:
        events = []
    is_new = any(isinstance(event, Committed) and not event.repeated for event in events)
    return {"key": key, "round": round_number, "events": describe(events), "is_new": is_new}


def serve(location: str, answers: Path) -> None:
    """Answer batches of requests. With each, the parent can choose a point around a commit at which to crash."""
    with journal.open(location, create=True, state=BALANCE) as j:
        injector = CrashInjector(0)
        around(type(j._store), "commit", injector, lambda *_: "a commit")
        while True:
            send_to_parent("ready")
            message: Any = receive_from_parent()
            round_number, requests, crash_at = message
            injector.crash_at = injector.count + crash_at
            with injector.armed():
                for request in requests:
                    append_line(answers, answer(j, request, round_number))


def race(processes: Processes, location: str, answers: Path) -> list[Request]:
    """Run the rounds, and return their requests."""
    rng = random.Random(1)
    requests: list[Request] = []

    def new_request() -> Request:
        sender, recipient = rng.sample(ACCOUNTS, 2)
        requests.append(Request(f"request-{len(requests)}", sender, recipient, rng.randint(1, DEPOSIT_CENTS)))
        return requests[-1]

    workers: list[Process[None]] = []
    for round_number in range(KILLS):
        while len(workers) < WORKERS:
            workers.append(processes.start(serve, location, answers))
            workers[-1].receive()
        rng.shuffle(workers)
        retries = requests[-WORKERS - 1 :]
        shared = new_request()
        crash_at = (round_number + 2) % 3  # 0 is at a random time, 1 before the first commit, and 2 after it.
        for index, worker in enumerate(workers):
            batch = [*rng.sample([shared, new_request()], 2), *retries[index::WORKERS]]
            if round_number == 0 and worker is not workers[-1]:
                batch = []  # The first victim has no competitor, so its commit succeeds and its response is lost.
            worker.send((round_number, batch, crash_at if worker is workers[-1] else 0))
        victim = workers.pop()
        if crash_at:
            victim.receive()
        else:
            victim.exits_within(rng.uniform(0, KILL_DELAY_SECONDS_MAX))
        assert victim.kill() == KILLED, victim.value()
        for worker in workers:
            worker.receive()
    processes.end()
    return requests


def check_balances(events: list[Committed]) -> None:
    balances: Counter[str] = Counter()
    for event in events:
        if "before" in event.data:
            assert event.data["before"] == balances[event.stream], f"decided on an old state: {event}"
        balances[event.stream] += event.data["cents"]
        assert balances[event.stream] >= 0, f"overdrawn: {event}"
    assert balances.total() == DEPOSIT_CENTS * len(ACCOUNTS)


def check_request(request: Request, events: list[Committed], answers: list[dict[str, Any]]) -> None:
    if not events:
        assert not any(each["events"] for each in answers), f"{request} was acknowledged and is lost"
        return
    debit, credit = events
    assert (debit.stream, debit.data["cents"]) == (request.sender, -request.cents)
    assert credit.stream == request.recipient
    assert credit.data == {"cents": request.cents, "run": debit.data["run"]}
    assert sum(each["is_new"] for each in answers) <= 1
    assert answers[-1]["events"]
    # A refusal leaves the key free. It is wrong only after a success, and the answers of one round have no order.
    first_success = min(each["round"] for each in answers if each["events"])
    for each in answers:
        if each["events"] or each["round"] > first_success:
            assert each["events"] == describe(events)


@pytest.mark.parametrize("store", ["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_racing_commands_are_stored_once_despite_kills(
    processes: Processes, tmp_path: Path, request: pytest.FixtureRequest, store: str
) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else str(tmp_path / "journal")
    with journal.open(location, create=True, state=BALANCE) as j:
        j.append_across((name, "deposit", {"cents": DEPOSIT_CENTS}) for name in ACCOUNTS)

    requests = race(processes, location, tmp_path / "answers")

    with journal.open(location, state=BALANCE) as j:
        answers = read_lines(tmp_path / "answers") + [answer(j, each, KILLS) for each in requests]
        events = list(j.read())
        assert list(j.store.verify(deep=True)) == []
    check_balances(events)
    stored = defaultdict(list)
    for event in events[len(ACCOUNTS) :]:
        stored[event.op_id].append(event)
    assert stored.keys() <= {each.key for each in requests}
    assert stored.keys() - {each["key"] for each in answers if each["is_new"]}, "no kill lost a response"
    assert not all(each["events"] for each in answers), "no request was refused"
    for sent in requests:
        check_request(sent, stored[sent.key], [each for each in answers if each["key"] == sent.key])
