"""Since Python 3.14, annotations are evaluated on demand, so they can name what only type checkers import."""

import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from journal import Journal

SERVICE = """
from typing import TYPE_CHECKING, Annotated

from journal import Execute, Intent

if TYPE_CHECKING:
    from collections.abc import Iterator

    from journal import Committed, EffectFailedError, Transaction

CENTS_MAX = 10_000


def confirm(tx: Transaction, order: str) -> None:
    tx.append(order, "confirmed")


def note(tx: "Transaction" | None, cents: Annotated[int, f"at most {CENTS_MAX}"]) -> None:
    pass


def find(*, event: Committed) -> None:
    pass


def undo(error: EffectFailedError) -> Iterator[Intent]:
    yield from ()


def intents(event: Committed) -> Iterator[Intent | Execute]:
    if event.data == "placed":
        lookup = partial(find, event=event)
        yield Intent("charge", str, reconcile=lookup, permanent=OSError, on_permanent_failure=undo)
        yield Execute(confirm, event.stream, name="confirm")
        yield Execute(note, 1200, name="note")


def forgetful(event: Committed) -> list[Execute]:
    return [Execute(confirm, name="confirm")]


class Logger:
    def info(self, event: Committed, **fields: Committed) -> None:
        pass

    debug = warning = error = info
"""


@pytest.fixture
def service() -> dict[str, Any]:
    # Earlier versions only allow such annotations with this import.
    future = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
    names = {"__name__": "service", "partial": partial}
    exec(future + SERVICE, names)
    return names


@pytest.mark.slow  # CI runs the slow tests on Python 3.14.
def test_callbacks_may_be_annotated_with_names_that_are_not_imported(
    open_journal: Callable[..., Journal], service: dict[str, Any]
) -> None:
    j = open_journal(logger=service["Logger"]())
    j.append("order-1", "placed", op_id="place")

    settled = j.recover("orders", intents=service["intents"])

    assert (settled.stopped, settled.ran) == (None, 3)
    with pytest.raises(TypeError, match="missing a required argument: 'order'"):
        j.recover(0, intents=service["forgetful"])
