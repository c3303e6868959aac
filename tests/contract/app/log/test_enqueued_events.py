"""Reactions to enqueued events."""

import contextlib
import dataclasses
from typing import Any
from uuid import UUID, uuid4

import msgspec
import pydantic
import pytest

from journal import App, Committed
from tests.contract.log.enqueuing import enqueue


class StructRefund(msgspec.Struct):
    id: UUID = msgspec.field(default_factory=uuid4)


@dataclasses.dataclass
class DataclassRefund:
    id: UUID = dataclasses.field(default_factory=uuid4)


class PydanticRefund(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)


@pytest.mark.parametrize("refund_type", [StructRefund, DataclassRefund, PydanticRefund])
def test_event_that_omits_a_random_default_is_refused(path: Any, refund_type: Any) -> None:
    given_id = uuid4()
    enqueue(path, {}, {"id": str(given_id)})
    paid = []
    with contextlib.closing(App(path, events=refund_type)) as app:

        @app.effect(once_per=lambda refund: refund.hex)
        def pay(refund: UUID) -> None:
            paid.append(refund)

        @app.reaction(refund_type, name="settle", start="beginning")
        def settle(event: Committed) -> None:
            pay(event.data.id)

        @app.reaction(refund_type, name="close_order", start="beginning")
        def close_order(event: Committed) -> None:
            pay(event.data.id)

        app.recover()

        assert paid == [given_id]
        (refused,) = app.journal.outbox()
        assert "$.id" in str(refused.reason)
        assert "validate_default" not in str(refused.reason)
