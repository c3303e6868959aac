"""`Reducer(envelope=True)`."""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest

from journal import Envelope, Journal, Reducer

Seen = list[tuple[Decimal, int, str, str, int]]


def remember(seen: Seen, envelope: Envelope[Decimal]) -> Seen:
    return [*seen, (envelope.data, envelope.sequence, envelope.op_id, envelope.actor, envelope.at_ns)]


def test_envelope_is_the_same_at_append_and_at_replay(open_journal: Callable[..., Journal]) -> None:
    with open_journal(events=Decimal, state=Reducer(list, remember, Seen, snapshot_every=2, envelope=True)) as j:
        j.append("other", Decimal(0), op_id="a")
        j.append("s", Decimal(1), op_id="a", actor="ann")
        j.append_all("s", [("b", Decimal(2)), ("c", Decimal(3))], actor="bob")
        j.append_all("s", [("c", Decimal(3)), ("d", Decimal(4))], actor="bob")
        expected = [(each.data, each.sequence, each.op_id, each.actor, each.at_ns) for each in j.read("s")]

        assert len(expected) == 4
        assert j.load("s").state == expected
        assert list(j.store.verify(deep=True)) == []

    replaying = open_journal(events=Decimal, state=Reducer(list, remember, Seen, version=2, envelope=True))
    assert replaying.load("s").state == expected


def test_validate_and_authorize_receive_the_bare_operation(open_journal: Callable[..., Journal]) -> None:
    received: list[Any] = []
    j = open_journal(
        state=Reducer(int, lambda _state, envelope: envelope.sequence, int, envelope=True),
        validate=lambda operation, _state: received.append(operation),
        authorize=lambda _actor, operation, _state: operation == "hello",
    )

    j.append("s", "hello", op_id="1")

    assert set(received) == {"hello"}


def test_envelope_must_be_a_bool() -> None:
    with pytest.raises(TypeError, match="envelope"):
        Reducer(list, remember, Seen, envelope="yes")
