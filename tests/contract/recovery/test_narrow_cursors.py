"""The result of a `recover` that was limited to one stream, as the cursor of a later call."""

from collections.abc import Callable
from functools import partial

import pytest

from journal import Committed, Intent, Journal


def paying(paid: list[str]) -> Callable[[Committed], list[Intent]]:
    return lambda event: [Intent(event.effect_key("pay"), partial(paid.append, event.op_id))]


@pytest.mark.parametrize("stream", [None, "bob"])
def test_cursor_needs_its_stream_again(j: Journal, stream: str | None) -> None:
    paid: list[str] = []
    j.append("bob", "sold", op_id="bob-1")
    j.append("ann", "sold", op_id="ann-1")
    settled = j.recover(0, intents=paying(paid), stream="ann")
    j.append("ann", "sold", op_id="ann-2")
    with pytest.raises(ValueError, match="Pass stream='ann', and keep a separate cursor"):
        j.recover(settled, intents=paying(paid), stream=stream)
    assert paid == ["ann-1"]

    j.recover(settled, intents=paying(paid), stream="ann")
    j.recover(0, intents=paying(paid), stream=stream)
    assert paid == ["ann-1", "ann-2", "bob-1"]


def test_int_widens_a_cursor_and_a_wide_cursor_may_be_narrowed(j: Journal) -> None:
    paid: list[str] = []
    j.append("bob", "sold", op_id="bob-1")
    j.append("ann", "sold", op_id="ann-1")
    settled = j.recover(0, intents=paying(paid), stream="ann")
    j.append("bob", "sold", op_id="bob-2")
    settled = j.recover(int(settled), intents=paying(paid))
    j.append("ann", "sold", op_id="ann-2")
    j.recover(settled, intents=paying(paid), stream="ann")
    assert paid == ["ann-1", "bob-2", "ann-2"]
