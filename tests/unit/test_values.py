"""Methods of the result types."""

from typing import Any
from uuid import UUID

import pytest

from journal.values import AlreadyCommitted, Committed, Cursor, Uncertain

COMMITTED = Committed("orders", 1, 5, "7", "", 0, None, epoch=2)


@pytest.mark.parametrize("result", [COMMITTED, AlreadyCommitted("orders", 1, 5, "7", "", epoch=2)])
def test_effect_key_identifies_the_operation(result: Committed | AlreadyCommitted) -> None:
    assert result.effect_key("mail", 3, UUID(int=1)) == ("orders", 2, "7", "mail", 3, str(UUID(int=1)))


@pytest.mark.parametrize("part", [True, 1.0, None, ("a",)])
def test_effect_key_rejects_other_types(part: Any) -> None:
    with pytest.raises(TypeError, match=f"not {type(part).__name__}"):
        COMMITTED.effect_key("mail", part)


def test_uncertain_has_no_truth_value() -> None:
    with pytest.raises(TypeError, match="isinstance"):
        bool(Uncertain())


def test_cursor_formats_as_a_number() -> None:
    assert (f"{Cursor(3)}", repr(Cursor(3))) == ("3", "Cursor(3)")


def test_event_shows_its_data_under_the_public_name() -> None:
    assert repr(COMMITTED).startswith("Committed(stream='orders', sequence=1, position=5, op_id='7', ")
    assert "data=None" in repr(COMMITTED)
