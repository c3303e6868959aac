"""Which worker gets a job that another cannot read. Real workers could not show these choices without races."""

from typing import Any

import pytest
from msgspec.structs import replace

from journal._core.stored_jobs.states import change
from journal._format.records import JobRecord, WorkerRow
from journal._store import Row
from journal.app._engine.model.handover import Handover, Peers, is_trying_message

READS_CENTS = """handler 'bill' reads {"keys":["cents"],"layout":""}"""
READS_COUPON = """handler 'bill' reads {"keys":["coupon"],"layout":""}"""


def claim(*tries: str) -> JobRecord:
    """Return a job that was handed over to worker 1."""
    return JobRecord("bill", "bill", 1, "a", 1, 0, 0, owner=1, assignee=1, required_declarations=tries)


def worker(number: int, **fields: Any) -> WorkerRow:
    row = WorkerRow(number, "host", number, 0, 1, ("bill",), declared=(READS_COUPON,))
    return replace(row, **fields)


def offers(peers: Peers) -> set[str]:
    """Return the problems for which the job is handed over."""
    handovers = {
        "fields": peers.for_fields({"coupon"}, [READS_CENTS]),
        "replay": peers.for_replay(),
        "message": peers.for_message(7),
    }
    return {problem for problem, handover in handovers.items() if handover}


@pytest.mark.parametrize(
    "other, expected",
    [
        pytest.param(worker(2), {"fields", "replay", "message"}, id="suitable"),
        pytest.param(worker(2, handlers=("ship",)), set(), id="another handler"),
        pytest.param(worker(2, owner=1), set(), id="the same process"),
    ],
)
def test_job_goes_only_to_a_worker_that_may_do_better(other: WorkerRow, expected: set[str]) -> None:
    assert offers(Peers(claim(), {2: other}, ())) == expected


def test_worker_that_lacks_a_recorded_effect_is_not_chosen() -> None:
    assert not offers(Peers(claim(), {2: worker(2)}, ["effect 'charge'"]))


@pytest.mark.parametrize(
    "problem, expected",
    [
        ("fields", set()),
        ("replay", {"fields"}),
        ("message 7", {"fields", "replay"}),
        ("message 6", {"fields", "replay", "message"}),
    ],
)
def test_worker_is_not_chosen_again_if_it_would_fail_again(problem: str, expected: set[str]) -> None:
    assert offers(Peers(claim(f"{problem} tried by 2"), {2: worker(2)}, ())) == expected


def test_worker_with_the_same_input_type_is_not_offered_fields() -> None:
    assert Peers(claim(), {2: worker(2)}, ()).for_fields({"coupon"}, [READS_COUPON]) is None


def test_ignored_item_of_an_array_goes_to_a_worker_with_another_input_type() -> None:
    assert Peers(claim(), {2: worker(2)}, ()).for_fields({3}, ()) == Handover(2, ("fields tried by 1",))


def test_message_is_handed_back_to_its_sender() -> None:
    peers = Peers(claim("message 7 tried by 3"), {2: worker(2), 3: worker(3)}, ())

    assert peers.hand_back().assignee == 3


def test_only_the_assignee_of_a_message_is_trying_it() -> None:
    job = claim("message 7 tried by 2")

    assert is_trying_message(job)
    assert not is_trying_message(replace(job, assignee=0))
    assert not is_trying_message(claim("fields tried by 2"))


@pytest.mark.parametrize(
    "status, event, is_kept", [("pending", "delay", True), ("pending", "park", False), ("parked", "wake", False)]
)
def test_tries_are_kept_only_while_the_job_is_on_its_way(status: Any, event: Any, is_kept: bool) -> None:
    job = replace(claim("replay tried by 2"), status=status, owner=0)

    (changed,) = change(Row(key=b"", position=1, record=job), event, at=1).records

    assert isinstance(changed, JobRecord)
    assert bool(changed.required_declarations) == is_kept
