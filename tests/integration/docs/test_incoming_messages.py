"""The advice of the guide to commands on messages that arrive out of order."""

import pytest

import journal
from journal import Reducer, Refused


def apply(status: str, event: str) -> str:
    if event == "paid" and status != "placed":
        raise Refused("there is no such order")
    return event


def test_message_that_is_refused_for_arriving_early_is_accepted_when_redelivered() -> None:
    with journal.open(":memory:", state=Reducer(initial=str, apply=apply, type=str)) as j:
        with pytest.raises(Refused):
            j.append("order-7", "paid", op_id="message-2")
        j.append("order-7", "placed", op_id="message-1")
        j.append("order-7", "paid", op_id="message-2")

        assert [event.data for event in j.read()] == ["placed", "paid"]
