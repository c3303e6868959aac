"""Eight processes competing for one key or stream."""

from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from journal import Accepted, Journal
from tests.support.journals import Key, phases
from tests.support.peer import Peer
from tests.support.provider import FileProvider
from tests.support.stubs import unused
from tests.support.threads import wait_until

pytestmark = pytest.mark.slow

Start = Callable[..., Peer]
COUNT = 8


def start_all(start_peer: Start, scenario: str = "call", **arguments: Any) -> list[Peer]:
    peers = [start_peer(scenario, wait=True, **arguments) for _ in range(COUNT)]
    for peer in peers:
        peer.expect("opened")
    return peers


def release_all(peers: list[Peer]) -> None:
    for peer in peers:
        peer.send("go")


KEY: Key = ("mail", 7)


@pytest.mark.parametrize("method", ["effect", "run_effect", "step"])
def test_eight_processes_share_one_run(j: Journal, start_peer: Start, provider: FileProvider, method: str) -> None:
    """A step has no intent and may run more than once, but all callers get the same result."""
    peers = start_all(start_peer, key=KEY, method=method, run=["deliver"], reconcile=["find"])
    release_all(peers)
    answers = [peer.expect("accepted") for peer in peers]

    assert {answer["proof"] for answer in answers} == {answers[0]["proof"]}
    if method != "step":
        assert provider.deliveries(KEY) == [answers[0]["proof"]]
        assert phases(j, KEY) == ["intent", "accepted"]
    assert provider.lookups(KEY) == []
    for peer in peers:
        peer.finish()


def test_owner_killed_after_delivery_causes_no_second_run(
    j: Journal, start_peer: Start, provider: FileProvider
) -> None:
    peers = start_all(start_peer, key=KEY, run=["deliver", "running", "listen"], reconcile=["find"])
    release_all(peers)
    owner = first_to_run(peers, provider)
    owner.expect("running")
    owner.kill()
    answers = [peer.expect("accepted") for peer in peers if peer is not owner]

    assert {(answer["proof"], answer["via"]) for answer in answers} == {(owner.pid, "reconcile")}
    assert provider.deliveries(KEY) == [owner.pid]
    assert phases(j, KEY) == ["intent", "accepted"]
    assert provider.lookups(KEY)


def first_to_run(peers: list[Peer], provider: FileProvider) -> Peer:
    wait_until(lambda: bool(provider.deliveries(KEY)))
    return next(peer for peer in peers if peer.pid == provider.deliveries(KEY)[0])


def test_one_process_retries_after_owner_dies_without_delivering(
    j: Journal, start_peer: Start, provider: FileProvider
) -> None:
    owner = start_peer("call", key=KEY, run=["running", "listen"])
    owner.expect("opened")
    owner.expect("running")
    peers = start_all(start_peer, key=KEY, run=["deliver"], reconcile=["prove"])
    release_all(peers)
    owner.kill()
    answers = [peer.expect("accepted") for peer in peers]

    (runner,) = provider.deliveries(KEY)
    assert {(answer["proof"], answer["via"]) for answer in answers} == {(runner, "run")}
    assert phases(j, KEY) == ["intent", "failed", "intent", "accepted"]


def test_all_processes_get_uncertain_if_reconcile_finds_nothing(
    j: Journal, start_peer: Start, provider: FileProvider
) -> None:
    owner = start_peer("call", key=KEY, run=["running", "listen"])
    owner.expect("opened")
    owner.expect("running")
    peers = start_all(start_peer, key=KEY, run=["deliver"], reconcile=["find"])
    release_all(peers)
    owner.kill()
    for peer in peers:
        peer.expect("uncertain")

    assert provider.deliveries(KEY) == []
    assert phases(j, KEY) == ["intent", "uncertain"]


def test_one_process_retries_idempotent_effect_of_killed_owner(
    j: Journal, start_peer: Start, provider: FileProvider
) -> None:
    owner = start_peer("call", method="run_effect", key=KEY, run=["deliver", "running", "listen"])
    owner.expect("opened")
    owner.expect("running")
    peers = start_all(start_peer, key=KEY, method="run_effect", run=["deliver"])
    release_all(peers)
    owner.kill()
    answers = [peer.expect("accepted") for peer in peers]

    deliveries = provider.deliveries(KEY)
    assert len(deliveries) == 2
    assert {answer["proof"] for answer in answers} == {deliveries[1]}
    assert phases(j, KEY) == ["intent", "intent", "accepted"]


def test_successive_crashes_deliver_once(j: Journal, start_peer: Start, provider: FileProvider) -> None:
    peers = start_all(start_peer, key=KEY, run=["deliver", "die"], reconcile=["die"])
    release_all(peers)
    for peer in peers:
        peer.wait_until_dead()

    assert len(provider.deliveries(KEY)) == 1
    outcome = j.effect(KEY, run=unused(), reconcile=lambda: provider.find(KEY))
    assert outcome == Accepted(provider.deliveries(KEY)[0], "reconcile")


def test_eight_processes_appending_leave_no_gap(j: Journal, start_peer: Start) -> None:
    peers = [
        start_peer("append", stream="s", op_ids=[f"{n}-{index}" for index in range(20)], wait=True)
        for n in range(COUNT)
    ]
    for peer in peers:
        peer.expect("opened")
    release_all(peers)
    acknowledged = {
        (message := peer.expect("appended"))["position"]: message["op_id"] for peer in peers for _ in range(20)
    }

    assert {c.position: c.op_id for c in j.read()} == acknowledged
    assert [c.position for c in j.read()] == [c.sequence for c in j.read("s")] == list(range(1, 161))


def test_eight_processes_with_one_op_id_commit_once(j: Journal, start_peer: Start) -> None:
    peers = start_all(start_peer, "append", stream="s", op_ids=["same"])
    release_all(peers)
    answers = [peer.expect("appended") for peer in peers]

    assert Counter((a["position"], a["sequence"]) for a in answers) == {(1, 1): COUNT}
    assert Counter(a["repeated"] for a in answers) == {True: COUNT - 1, False: 1}
    assert j.head() == 1


def test_only_one_process_with_same_expected_sequence_succeeds(j: Journal, start_peer: Start) -> None:
    peers = [start_peer("append", stream="s", op_ids=[str(n)], expected=0, wait=True) for n in range(COUNT)]
    for peer in peers:
        peer.expect("opened")
    release_all(peers)
    answers = [peer.expect("appended", "raised") for peer in peers]

    assert Counter(a.get("error") for a in answers) == {None: 1, "SequenceConflictError": COUNT - 1}
    assert j.head() == 1
