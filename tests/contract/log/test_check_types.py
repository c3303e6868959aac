"""A release whose events would be misread does not start, and every other release does."""

import contextlib
import dataclasses
from collections.abc import Callable
from pathlib import Path
from typing import Any, Generic, Literal, TypedDict, TypeVar

import msgspec
import pydantic
import pytest

import journal
from journal._base.format.tables import META
from journal._base.storage import scan_all
from journal.errors import JournalFullError
from tests.support import rows
from tests.support.models import LIBRARIES, dataclass, pydantic_model, struct

Open = Callable[..., journal.Journal]
Deploy = Callable[..., None]
T = TypeVar("T")
OPTIONAL = (int, 0)

Sold = struct("Sold", tag="sold", cents=int, discount=OPTIONAL)
Renamed = struct("Sold", tag="sold", cents=int, rebate=OPTIONAL)
Other = struct("Other", tag="other")


@pytest.fixture
def deploy(open_journal: Open) -> Deploy:
    """Return a function that starts a release, lets it store some events, and stops it."""

    def run(operation: Any, *events: Any, **options: Any) -> None:
        with open_journal(events=operation, **options) as j:
            for event in events:
                j.append("sales", event, op_id=str(j.sequence("sales")))

    return run


def refused(match: str = "loses 'discount' and gains 'rebate'") -> Any:
    return pytest.raises(TypeError, match=match)


@pytest.mark.parametrize("model", LIBRARIES)
def test_renamed_field_is_refused_and_the_old_release_still_starts(deploy: Deploy, model: Any) -> None:
    old = model("Sold", cents=int, discount=OPTIONAL)
    deploy(old, old(cents=1000, discount=300))

    for _ in range(2):  # The first refusal has recorded nothing.
        with refused("loses 'discount' and gains 'rebate'.*only adds a tag.*check_types=\"warn\"$"):
            deploy(model("Sold", cents=int, rebate=OPTIONAL))
    deploy(old)


@pytest.mark.parametrize("model", LIBRARIES)
def test_rename_is_found_in_a_nested_class_that_is_renamed_or_joins_a_union(deploy: Deploy, model: Any) -> None:
    def sale(line: Any) -> Any:
        return model("Sold", lines=dict[str, list[line | None]])

    deploy(sale(model("Line", discount=OPTIONAL)), {"lines": {}})

    with refused():
        deploy(sale(model("Item", rebate=OPTIONAL)))
    with refused():
        deploy(sale(model("Line", rebate=OPTIONAL) | model("Gift", text=str)))


def test_rename_is_found_in_a_typed_dict(deploy: Deploy) -> None:
    class Old(TypedDict, total=False):
        discount: int

    class New(TypedDict, total=False):
        rebate: int

    deploy(struct("Sold", terms=Old), {"terms": {}})

    with refused():
        deploy(struct("Sold", terms=New))


def test_class_keeps_its_shapes_when_it_joins_or_leaves_a_union(deploy: Deploy) -> None:
    old, new = dataclass("Sold", discount=OPTIONAL), dataclass("Sold", rebate=OPTIONAL)
    other = dataclass("Other")
    deploy(old, old())

    with refused():
        deploy(new | other)
    deploy(old | other)
    with refused("new class name, with an upcast for 'Sold'"):
        deploy(new)


def test_upcast_does_not_excuse_a_rename_that_the_old_release_would_accept(deploy: Deploy) -> None:
    deploy(Sold, Sold(cents=1))

    with refused("a new tag, with an upcast for 'sold'"):
        deploy(Renamed, upcast={"sold": dict})


def test_upcast_excuses_a_rename_that_only_the_new_release_would_accept(deploy: Deploy) -> None:
    old = struct("Sold", tag="sold", cents=int, discount=int)
    deploy(old, old(cents=1, discount=1))

    with refused():
        deploy(Renamed)
    deploy(Renamed, upcast={"sold": dict})


@pytest.mark.parametrize(
    "declare",
    [
        lambda name: struct("Sold", **{name: int}),
        lambda name: struct("Sold", forbid_unknown_fields=True, **{name: OPTIONAL}),
        lambda name: pydantic_model("Sold", __config__={"extra": "forbid"}, **{name: OPTIONAL}),
    ],
    ids=["required", "closed struct", "closed model"],
)
def test_rename_that_both_releases_would_notice_is_not_refused(deploy: Deploy, declare: Any) -> None:
    deploy(declare("discount"), {"discount": 1})
    deploy(declare("rebate"))


def test_renamed_attribute_that_still_reads_its_stored_name_is_not_refused(deploy: Deploy) -> None:
    deploy(pydantic_model("Sold", discount=int), {"discount": 1})
    deploy(struct("Sold", rebate=(int, msgspec.field(name="discount"))))
    deploy(pydantic_model("Sold", rebate=(int, pydantic.Field(0, validation_alias="discount"))))


def test_list_can_become_a_root_model(deploy: Deploy) -> None:
    class Line(pydantic.BaseModel):
        discount: int = 0

    deploy(pydantic_model("Sold", lines=list[Line]), {"lines": []})
    deploy(pydantic_model("Sold", lines=pydantic.RootModel[list[Line]]))


def test_added_removed_and_reordered_fields_and_their_rollbacks_start(deploy: Deploy) -> None:
    releases = [
        Sold,
        struct("Sale", tag="sold", discount=OPTIONAL, cents=int),
        struct("Sold", tag="sold", cents=int),
        struct("Sold", tag="sold", cents=int, points=OPTIONAL),
        struct("Sold", tag="sold", cents=OPTIONAL, discount=OPTIONAL),
    ]
    for release in [*releases, *reversed(releases)]:
        deploy(release, release(cents=1))


@dataclasses.dataclass
class Tree(Generic[T]):
    value: T
    children: "list[Tree[T]]"


def test_recursive_and_generic_types_are_compared(deploy: Deploy) -> None:
    deploy(Tree[Sold], Tree(Sold(cents=1), []))
    deploy(Tree[Sold])

    with refused():
        deploy(Tree[Renamed])


def test_one_start_with_warn_gets_past_a_refusal_for_good(deploy: Deploy, caplog: pytest.LogCaptureFixture) -> None:
    deploy(Sold, Sold(cents=1))

    deploy(Renamed, check_types="warn")
    for release in (Renamed, Sold, Renamed):
        deploy(release)

    assert caplog.text.count("type_changed") == 1


@pytest.mark.parametrize("options", [{"check_types": "off"}, {"readonly": True}])
def test_unchecked_handle_is_neither_refused_nor_recorded(deploy: Deploy, options: dict[str, Any]) -> None:
    deploy(Sold, Sold(cents=1))

    deploy(Renamed, **options)

    with refused():
        deploy(Renamed)


def test_unknown_mode_is_rejected(deploy: Deploy) -> None:
    with pytest.raises(ValueError, match="check_types must be"):
        deploy(Sold, check_types=False)


@pytest.mark.slow
def test_old_release_with_other_defaults_does_not_become_the_newest(deploy: Deploy) -> None:
    deploy(struct("Sold", host=(str, "first")), {})
    deploy(struct("Sold", host=(str, "first"), discount=OPTIONAL))
    for host in range(10):
        deploy(struct("Sold", host=(str, str(host))))

    with refused():
        deploy(struct("Sold", host=(str, "first"), rebate=OPTIONAL))


@pytest.mark.parametrize("name, tag", [("Paid", True), ("Paid", "paid"), ("Payment", "paid")])
def test_sole_class_must_get_its_tag_before_a_similar_type_is_added(deploy: Deploy, name: str, tag: Any) -> None:
    untagged = struct("Paid", cents=int)
    paid, refunded = struct(name, tag=tag, cents=int), struct("Refunded", tag="refunded", cents=int)
    upcast = {None: lambda old: paid(**old)}
    deploy(untagged, untagged(cents=1))

    with refused("untagged class Paid, and would read each of the types .*'refunded'.*only adds a tag"):
        deploy(paid | refunded)
    for release in (paid, paid | refunded, paid):
        deploy(release, upcast=upcast)
    deploy(untagged)


def test_sole_class_cannot_get_a_tag_and_a_renamed_field_at_once(deploy: Deploy) -> None:
    deploy(pydantic_model("Sold", discount=OPTIONAL), {})

    with refused("loses 'discount' and gains 'kind', 'rebate'"):
        deploy(pydantic_model("Sale", kind=Literal["sold"], rebate=OPTIONAL), upcast={None: dict})


def test_several_services_share_a_journal(deploy: Deploy) -> None:
    note, click = dataclass("Note", text=(str, "")), dataclass("Click", page=(str, ""))
    for _ in range(2):
        deploy(note, note())
        deploy(click, click())
        deploy(Sold | Other, Other())


def test_type_that_no_event_has_can_still_be_edited(deploy: Deploy) -> None:
    deploy(Any, {"type": "of another service"})
    deploy(Sold | Other, Other())

    deploy(Renamed | Other)


def test_type_counts_as_used_if_the_search_gives_up(open_journal: Open, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._engine.evolution.review._SEARCH_PAGES_MAX", 1)
    with open_journal(events=Sold | Other) as j:
        j.append_all("others", [(str(number), Other()) for number in range(300)])

    with refused():
        open_journal(events=Renamed | Other)


def test_old_backup_refuses_nothing_until_a_release_has_opened_it(open_journal: Open, tmp_path: Path) -> None:
    with open_journal(events=Sold) as j:
        j.append("sales", Sold(cents=1), op_id="1")
        j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "for a later release")
    journal.restore(tmp_path / "backup", tmp_path / "for the same release")

    open_journal(tmp_path / "for a later release", events=Renamed)

    open_journal(tmp_path / "for the same release", events=Sold).close()
    with refused():
        open_journal(tmp_path / "for the same release", events=Renamed)


def with_shapes(*shapes: dict[str, Any]) -> Callable[[dict[str, Any]], bytes]:
    return lambda history: msgspec.msgpack.encode(history | {"shapes": shapes})


def with_deep_unknown_field(history: dict[str, Any]) -> bytes:
    """Leave the arrays unfinished, because from Python 3.14 the decoder may have enough stack to skip them."""
    ending_in_none = msgspec.msgpack.encode(history | {"unknown": None})
    return ending_in_none[:-1] + b"\x91" * 100_000


DAMAGED_HISTORIES = {
    "noise": lambda _: b"noise",
    "no shape": with_shapes(),
    "no root": with_shapes({"classes": [], "roots": []}),
    "missing root": with_shapes({"classes": [], "roots": [0]}),
    "missing class": with_shapes({"classes": [{"name": "Sold", "fields": {"cents": {"classes": [1]}}}], "roots": [0]}),
    "deep unknown field": with_deep_unknown_field,
}


@pytest.mark.parametrize("damage", DAMAGED_HISTORIES)
def test_malformed_shape_is_replaced(open_journal: Open, deploy: Deploy, damage: str) -> None:
    deploy(Sold, Sold(cents=1))
    with open_journal() as j:
        (row,) = scan_all(j._store, META + b"shapes/")
        rows.commit(j, rows=[(row.key, DAMAGED_HISTORIES[damage](msgspec.msgpack.decode(row.value)))])

    deploy(Sold)

    with open_journal() as j:
        assert [each.value for each in scan_all(j._store, META + b"shapes/")] == [row.value]
    with refused():
        deploy(Renamed)


@pytest.mark.lmdb
def test_full_journal_opens(open_journal: Open, caplog: pytest.LogCaptureFixture) -> None:
    size = {"max_size": 2**20}
    with open_journal(**size) as j, contextlib.suppress(JournalFullError):
        for number in range(1_000):
            j.append("notes", "x" * 10_000, op_id=str(number))
    large = dataclass("Large", **{f"{'x' * 1_000}{number}": int for number in range(50)})

    open_journal(events=large, **size)

    assert "types_not_recorded" in caplog.text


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
        (cart(Terms, dataclass), cart(Terms | NewTerms, dataclass)),
        (cart(Line), cart(Line | NewLine)),
    ],
)
def test_rename_by_a_union_without_stored_names_is_refused(deploy: Deploy, old: Any, new: Any) -> None:
    deploy(old, {})

    with refused("would read as (Terms|Line), loses 'discount'.* and gains 'rebate'"):
        deploy(new)
    deploy(new, check_types="warn")
    deploy(old)
    deploy(new)


@pytest.mark.parametrize(
    "old, new",
    [
        pytest.param(
            cart(Terms, dataclass),
            cart(Terms | typed_dict("Gift", kind=Literal["b"], to=str), dataclass),
            id="discriminator",
        ),
        pytest.param(cart(Terms, dataclass), cart(Terms | list[NewTerms], dataclass), id="list"),
        pytest.param(cart(Line), cart(Line | list[NewLine] | tuple[int, ...]), id="nested list"),
        pytest.param(cart(Line), cart(Line | pydantic_model("Gift", to=str)), id="missing required field"),
        pytest.param(cart(Line), cart(Line | pydantic_model("Noted", __base__=Line, note=str)), id="added field"),
        pytest.param(cart(Line, dataclass), cart(Line | NewLine, dataclass), id="stored name"),
        pytest.param(
            cart(Line | NewLine), cart(Line | pydantic_model("Item", cents=int, rebate=int)), id="renamed class"
        ),
    ],
)
def test_union_can_gain_a_class_that_renames_no_field(deploy: Deploy, old: Any, new: Any) -> None:
    deploy(old, {})

    deploy(new)


def test_sole_class_that_rejects_unknown_fields_can_be_joined_by_a_similar_type(deploy: Deploy) -> None:
    deploy(struct("Paid", cents=int, forbid_unknown_fields=True), {"cents": 5})
    paid = struct("Paid", tag="paid", cents=int)
    refunded = struct("Refunded", tag="refunded", cents=int)

    deploy(paid | refunded, upcast={None: lambda old: paid(**old)})


def paid(model: Any, currency: str | None = None) -> Any:
    fields = {"currency": (str, currency)} if currency else {}
    return model("Paid", price=model("Price", cents=int, **fields))


@pytest.mark.parametrize("model", LIBRARIES)
def test_changed_default_is_refused_until_the_new_value_is_passed_explicitly(
    deploy: Deploy, open_journal: Open, model: Any
) -> None:
    deploy(paid(model), {"price": {"cents": 5}})
    deploy(paid(model, "EUR"))

    with refused("the default of Price.currency has changed.* keep the old default, and pass the new value"):
        deploy(paid(model, "USD"))
    deploy(paid(model, "EUR"), {"price": {"cents": 5, "currency": "USD"}})

    assert [event.data.price.currency for event in open_journal(events=paid(model, "EUR")).read()] == ["EUR", "USD"]


@pytest.mark.parametrize("first", [paid(struct), paid(struct, "EUR")], ids=["added", "always there"])
def test_default_that_no_stored_event_relies_on_can_change(
    deploy: Deploy, first: Any, caplog: pytest.LogCaptureFixture
) -> None:
    deploy(first)
    deploy(paid(struct, "EUR"), {"price": {"cents": 5}})

    deploy(paid(struct, "USD"))

    assert "the default of" not in caplog.text


def test_changed_default_of_an_omitted_field_is_refused_until_one_start_warns(deploy: Deploy) -> None:
    def omitting(currency: str) -> Any:
        return msgspec.defstruct("Paid", [("currency", str, currency)], omit_defaults=True)

    deploy(omitting("EUR"), {})

    with refused('default of Paid.currency has changed.*check_types="warn"$'):
        deploy(omitting("USD"))
    deploy(omitting("USD"), check_types="warn")
    for currency in ("USD", "EUR"):
        deploy(omitting(currency))


def test_upcast_excuses_a_changed_default_only_if_it_fills_in_the_field(deploy: Deploy) -> None:
    deploy(struct("Paid", tag="paid"), {"type": "paid"})
    deploy(struct("Paid", tag="paid", currency=(str, "EUR")))
    in_dollars = struct("Paid", tag="paid", currency=(str, "USD"))

    with refused("default of Paid.currency has changed"):
        deploy(in_dollars, upcast={"paid": dict})
    deploy(in_dollars, upcast={"paid": lambda old: {"currency": "EUR"} | old})


def test_changed_default_is_refused_on_a_restored_backup(open_journal: Open, deploy: Deploy, tmp_path: Path) -> None:
    deploy(paid(struct), {"price": {"cents": 5}})
    with open_journal(events=paid(struct, "EUR")) as j:
        j.store.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with refused("default of Price.currency has changed"):
        open_journal(tmp_path / "restored", events=paid(struct, "USD"))
