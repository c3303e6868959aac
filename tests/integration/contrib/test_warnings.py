"""The advice for a common mistake inside an application."""

import enum
from typing import Any

import pydantic
import pytest

import journal
from journal.errors import InvalidOperationError


class Plan(enum.StrEnum):
    FREE = "free"


def test_error_for_a_pydantic_default_names_the_option_that_fixes_it() -> None:
    class Joined(pydantic.BaseModel, use_enum_values=True):
        plan: Plan = Plan.FREE
        extra: Any = None

    class Validated(Joined, validate_default=True): ...

    with journal.open(":memory:", events=Joined) as j:
        with pytest.raises(InvalidOperationError, match=r"Joined\.plan.*validate_default=True"):
            j.append("ann", Joined(), op_id="1")
        with pytest.raises(InvalidOperationError) as caught:
            j.append("ann", Joined(plan=Plan.FREE, extra=Plan.FREE), op_id="1")
        assert "validate_default" not in str(caught.value)
    with journal.open(":memory:", events=Validated) as j:
        j.append("ann", Validated(), op_id="1")
