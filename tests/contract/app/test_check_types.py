"""An app compares its inputs and results with those of the previous release, and `check` reports what it would find."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Literal, TypedDict

import msgspec
import pytest

from journal import App, Reducer
from journal.admin import Admin
from tests.support.models import LIBRARIES, dataclass, pydantic_model, struct

Release = Callable[..., App]

Order = dataclass("Order", discount=(int, 0))
Renamed = dataclass("Order", rebate=(int, 0))
Purchase = dataclass("Purchase", rebate=(int, 0))


@pytest.fixture
def release(path: Path) -> Iterator[Release]:
    """Return a function that closes the previous app, and declares the next."""
    apps = [App(path)]

    def declare(**options: Any) -> App:
        apps[-1].close()
        apps.append(App(path, **options))
        return apps[-1]

    yield declare
    apps[-1].close()


def billing(app: App, annotation: Any) -> Any:
    @app.handler
    def bill(order: annotation) -> str:
        return repr(order)

    return bill


def kinds(app: App, **options: Any) -> list[str | None]:
    return [finding.kind for finding in app.check(**options)]


@pytest.mark.parametrize("new", [Renamed, Purchase, Purchase | dataclass("Gift", to=str)])
def test_renamed_field_of_an_input_is_reported_and_refused(release: Release, new: Any) -> None:
    billing(release(), Order).submit(Order(discount=300), id="1")
    app = release()
    billing(app, new)

    assert kinds(app, events=False) == ["misread"]
    with pytest.raises(TypeError, match=r"input of 'bill'.*loses 'discount' and gains 'rebate'.*a union"):
        app.recover()
    with pytest.raises(TypeError, match="loses 'discount'"):
        asyncio.run(app.recover_async())


def test_handler_that_is_declared_after_the_first_use_is_compared(release: Release) -> None:
    billing(release(), Order).submit(Order(), id="1")
    app = release()
    app.journal.head()
    billing(app, Renamed)

    with pytest.raises(TypeError, match="loses 'discount'"):
        app.recover()


@pytest.mark.parametrize("model", LIBRARIES)
def test_union_renames_the_field_of_an_input(release: Release, model: Any) -> None:
    old, new = model("Order", discount=(int | None, None)), model("NewOrder", rebate=int | None)
    billing(release(), old).submit(old(), id="old")

    app = release()
    bill = billing(app, old | new)
    app.recover()
    assert bill.job("old").result() == "Order(discount=None)"
    bill.submit(new(rebate=5), id="new")

    app = release()
    bill = billing(app, new)
    app.recover()
    assert bill.job("new").result() == "NewOrder(rebate=5)"


def typed_dict(name: str, **fields: Any) -> Any:
    declare: Any = TypedDict
    return declare(name, fields, total=False)


def cart(line: Any, model: Any = pydantic_model) -> Any:
    return model("Cart", lines=(list[line] | None, None))


Terms = typed_dict("Terms", kind=Literal["a"], discount=int)
NewTerms = typed_dict("NewTerms", kind=Literal["a"], rebate=int)
Line = pydantic_model("Line", cents=int, discount=(int, 0))
NewLine = pydantic_model("NewLine", cents=int, rebate=int)


@pytest.mark.parametrize(
    "old, new",
    [
        (Terms, Terms | NewTerms),
        (Terms, Terms | Purchase),
        (cart(Terms, dataclass), cart(Terms | NewTerms, dataclass)),
        (cart(Line), cart(Line | NewLine)),
    ],
)
def test_rename_by_a_union_without_stored_names_is_refused(release: Release, old: Any, new: Any) -> None:
    billing(release(), old).submit({}, id="1")
    app = release()
    billing(app, new)

    with pytest.raises(TypeError, match=r"would read as (Terms|Line), loses 'discount'.* and gains 'rebate'"):
        app.recover()
    billing(release(check_types="warn"), new).submit({}, id="2")
    billing(release(), old).submit({}, id="3")
    billing(release(), new).submit({}, id="4")


@pytest.mark.parametrize(
    "old, new",
    [
        pytest.param(Terms, Terms | typed_dict("Gift", kind=Literal["b"], to=str), id="discriminator"),
        pytest.param(Terms, Terms | list[NewTerms], id="list"),  # type: ignore[valid-type]  # declared at run time
        pytest.param(cart(Line), cart(Line | list[NewLine] | tuple[int, ...]), id="nested list"),  # type: ignore[valid-type]  # declared at run time
        pytest.param(cart(Line), cart(Line | pydantic_model("Gift", to=str)), id="missing required field"),
        pytest.param(cart(Line), cart(Line | pydantic_model("Noted", __base__=Line, note=str)), id="added field"),
        pytest.param(cart(Line, dataclass), cart(Line | NewLine, dataclass), id="stored name"),
        pytest.param(
            cart(Line | NewLine), cart(Line | pydantic_model("Item", cents=int, rebate=int)), id="renamed class"
        ),
    ],
)
def test_union_can_gain_a_class_that_renames_no_field(release: Release, old: Any, new: Any) -> None:
    billing(release(), old).submit({}, id="1")
    app = release()
    billing(app, new)

    app.recover()


def test_input_can_change_once_its_jobs_have_finished(release: Release) -> None:
    app = release()
    billing(app, Order).submit(Order(), id="1")
    app.recover()

    billing(release(), Renamed).submit(Renamed(), id="2")


def test_job_without_an_annotation_keeps_the_type_of_events_in_use(release: Release) -> None:
    billing(release(events=Order), Any).submit(Order(), id="1")
    app = release(events=Renamed)
    billing(app, Any)

    with pytest.raises(TypeError, match="the event 'Order'"):
        app.recover()


def test_release_that_is_refused_for_an_input_records_no_event(release: Release) -> None:
    app = release(events=struct("Sold"))
    app.journal.append("sales", {}, op_id="1")
    billing(app, Order).submit(Order(), id="1")
    app = release(events=struct("Sold", coupon=(str, "")))
    billing(app, Renamed)
    with pytest.raises(TypeError, match="the input"):
        app.recover()

    release(events=struct("Sold", note=(str, ""))).recover()


def test_renamed_field_of_a_result_is_reported_but_not_refused(release: Release) -> None:
    def deploy(result: Any) -> App:
        app = release()

        @app.step
        def quote() -> result:
            return result()

        return app

    deploy(Order).recover()
    app = deploy(Renamed)

    (finding,) = app.check()
    assert "the result of 'quote'" in finding.problem
    app.recover()


@pytest.mark.parametrize("model", LIBRARIES)
@pytest.mark.parametrize("was_always_stored", [False, True])
def test_changed_default_is_reported_if_an_event_relies_on_it(
    release: Release, model: Any, was_always_stored: bool, caplog: pytest.LogCaptureFixture
) -> None:
    def deploy(**currency: Any) -> App:
        return release(events=model("Paid", price=model("Price", cents=int, **currency)))

    if not was_always_stored:
        deploy().journal.append("ann", {"price": {"cents": 5}}, op_id="1")
    deploy(currency=(str, "EUR")).journal.append("ann", {"price": {"cents": 5}}, op_id="2")
    app = deploy(currency=(str, "USD"))

    assert kinds(app) == ([] if was_always_stored else ["default"])
    app.recover()
    assert ("the default of Price.currency has changed" in caplog.text) != was_always_stored


def test_changed_default_of_an_omitted_field_is_reported(release: Release, caplog: pytest.LogCaptureFixture) -> None:
    def deploy(currency: str) -> App:
        return release(events=msgspec.defstruct("Paid", [("currency", str, currency)], omit_defaults=True))

    deploy("EUR").journal.append("ann", {}, op_id="1")
    app = deploy("USD")

    assert kinds(app) == ["default"]
    app.recover()
    assert "type_changed" in caplog.text


def test_check_reports_the_first_snapshot_of_a_changed_reducer(release: Release) -> None:
    def deploy(fee: int, version: int = 1) -> App:
        balance = Reducer(int, lambda total, cents: total + cents - fee, int, snapshot_every=1, version=version)
        return release(state=balance)

    app = deploy(fee=0)
    for account in ("ann", "bob"):
        app.journal.append(account, 10, op_id="1")

    (finding,) = deploy(fee=1).check()
    assert "increase the reducer's version" in finding.problem
    assert kinds(deploy(fee=1), events=False) == []
    assert kinds(deploy(fee=1, version=2)) == []


def test_check_and_verify_report_each_compacted_stream_that_cannot_be_loaded(release: Release) -> None:
    def deploy(**options: Any) -> App:
        return release(state=Reducer(int, lambda total, cents: total + 100 // cents, int, **options))

    def compact(app: App, stream: str) -> None:
        app.journal.compact(stream, app.journal.append(stream, 10, op_id="1").position)

    def unloadable(app: App) -> list[str]:
        findings = list(app.check())
        assert findings == list(app.journal.verify(deep=True))
        return [name for name in app.journal.streams() for finding in findings if repr(name) in finding.problem]

    app = deploy()
    for stream in ("erased", "healthy", "rejected"):
        compact(app, stream)
    Admin(app.journal).erase_stream("erased", actor="eve", reason="requested")
    app = release()
    compact(app, "unsaved")
    app.journal.append("rejected", 0, op_id="2")

    assert unloadable(deploy()) == ["rejected", "unsaved"]
    assert unloadable(deploy(version=2)) == ["healthy", "rejected", "unsaved"]
    assert unloadable(deploy(version=2, upgrade=int)) == ["rejected", "unsaved"]
