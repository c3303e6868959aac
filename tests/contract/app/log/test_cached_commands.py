"""Cached states of a stream that becomes a handler's."""

import contextlib
import operator
from collections.abc import Iterator

import pytest

import journal
from journal import App, Journal, Reducer, Refused, Transaction

pytestmark = [pytest.mark.postgres, pytest.mark.slow]

BALANCE = Reducer(int, operator.add, int)


def withdraw(tx: Transaction, cents: int, stream: str | None = "ann") -> None:
    """Check Ann's balance, and append the amount to a stream, if one is named."""
    if tx.load("ann") < cents:
        raise Refused
    if stream is not None:
        tx.append(stream, -cents)


@pytest.fixture
def other(postgres_url: str) -> Iterator[Journal]:
    """Return a handle with its own cache, as in another process."""
    with journal.open(postgres_url, state=BALANCE) as handle:
        yield handle


def test_stream_that_has_become_private_cannot_be_loaded(postgres_url: str, other: Journal) -> None:
    other.load("ann")
    with contextlib.closing(App(postgres_url)) as app:
        app.handler(name="ann")(lambda: None)
        app.recover()

    for key in "12":  # The second time, the handle knows that the stream is private.
        with pytest.raises(ValueError, match="private"):
            other.execute(withdraw, 0, None, key=key)
        with pytest.raises(ValueError, match="private"):
            other.append("ann", 1, op_id=key)
