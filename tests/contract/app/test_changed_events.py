"""The guide's recipe for changing an event while old code can still run."""

from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Literal

import pytest
from pydantic import BaseModel

from journal import App, Committed, Reducer, Transaction
from journal.errors import InvalidOperationError
from journal.testing import ManualClock


class Opened(BaseModel):
    type: Literal["opened"] = "opened"


class Sold(BaseModel):
    type: Literal["sold"] = "sold"
    discount: int = 0


class UntaggedSold(BaseModel, extra="forbid"):
    discount: int = 0


class SoldV2(BaseModel):
    type: Literal["sold.v2"] = "sold.v2"
    discount_cents: int = 0


def sell(tx: Transaction, event: BaseModel) -> None:
    tx.load("show-1")
    tx.append("show-1", event)


@pytest.mark.parametrize(
    "old_type, tag, alone", [(Sold, "sold", False), (Sold, "sold", True), (UntaggedSold, None, True)]
)
def test_old_code_leaves_an_event_with_a_new_tag_and_its_job_to_new_code(
    path: Path, old_type: Any, tag: str | None, alone: bool
) -> None:
    clock = ManualClock()
    discounts: list[int] = []
    upcast = {tag: lambda old: SoldV2(discount_cents=old["discount"])}

    def release(sold: Any, field: str, **options: Any) -> App:
        events = sold if alone else sold | Opened
        shows = Reducer[int](initial=int, apply=lambda count, _: count + 1, type=int, prefix="show-", events=events)
        app = App(path, state=shows, clock=clock, **options)

        @app.effect
        def charge(discount: int) -> None:
            discounts.append(discount)

        @app.reaction(sold, name="fulfil", start="beginning")
        def fulfil(event: Committed[Any]) -> None:
            app.sleep("before-charge", 5)
            charge(getattr(event.data, field))

        return app

    with closing(release(old_type, "discount")) as old:
        old.journal.execute(sell, old_type(discount=100), key="old")
    with closing(release(SoldV2, "discount_cents", upcast=upcast)) as new:
        new.journal.execute(sell, SoldV2(discount_cents=200), key="with a job")
        new.recover()
        new.journal.execute(sell, SoldV2(discount_cents=300), key="without a job")

    with closing(release(old_type, "discount")) as old:
        for _ in range(2):
            clock.advance(100)
            with suppress(InvalidOperationError):  # The relay reports a tag that it does not know.
                old.recover()
        with pytest.raises(InvalidOperationError):
            old.journal.execute(sell, old_type(discount=400), key="refused")
    assert discounts == [100]

    with closing(release(SoldV2, "discount_cents", upcast=upcast)) as new:
        for _ in range(2):
            clock.advance(100)
            new.recover()
    assert sorted(discounts) == [100, 200, 300]
