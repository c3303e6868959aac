"""The changes to `shop.py`, each with the worst outcome of its three deployments."""

from dataclasses import dataclass
from pathlib import Path

from tests.faults.operations.deployments.deployment import Outcome

Edits = dict[str, str]
"""Replacements, which are applied in order and to every occurrence."""

WORKS, REFUSED, STOPS, REPORTED, WRONG = Outcome


@dataclass(frozen=True)
class Change:
    name: str
    worst: Outcome
    edits: Edits
    after: tuple[Edits, ...] = ({},)
    """The earlier releases, each as edits of the one before it."""
    subject: str | None = None
    """The words by which a finding of `check` names this change. A safe way without them must pass the check."""

    def sources(self) -> list[str]:
        source = Path(__file__).with_name("shop.py").read_text()
        sources = []
        for edits in (*self.after, self.edits):
            for old, new in edits.items():
                assert old in source, f"{self.name}: the release lacks {old!r}"
                source = source.replace(old, new)
            sources.append(source)
        return sources


def field_after(last: str, field: str) -> Edits:
    return {last: f"{last}\n    {field}"}


def new_member(enum: str, member: str) -> Edits:
    return {f"    {member} = ": f'    OTHER = "other"\n    {member} = ', f"{enum}.{member}": f"{enum}.OTHER"}


def option(text: str) -> Edits:
    return {"state=orders": f"state=orders, {text}"}


def upcast(name: str, converter: str) -> Edits:
    return option(f"upcast={{{name!r}: {converter}}}")


def converter(*, to: str = "Placed", cents: str = "old['cents']") -> str:
    return f"lambda old: {to}({cents}, Delivery(**old['delivery']), Channel(old['channel']), old['discount'])"


NOTE = 'note: str = ""'
NO_PAYMENTS = {
    'j.execute(settle, stream, key=f"pay-{stream}")': "pass",
    ', "charge 130"': "",
    "STATE = 650": "STATE = 750",
}

NO_SNAPSHOTS = {", snapshot_every=1": ""}  # Each load then reads the old events with the current types.
REBATE = {"discount": "rebate"}
NEW_TAG = {'tag="placed"': 'tag="placed.v2"'}
COUPON = field_after(NOTE, "coupon: int = 0") | {"- placed.discount": "- placed.discount - placed.coupon"}
USED_COUPON = COUPON | {"discount=300": "discount=200, coupon=100"}
EUROS = {"Placed(1000": "Placed(10", "placed.cents": "placed.cents * 100"}
UNRELATED = {NOTE: "is_gift: bool = False"}
UNTAGGED = {
    'class Placed(Struct, tag="placed")': "@dataclass\nclass Placed",
    'class Paid(Struct, tag="paid")': "@dataclass\nclass Paid",
}
SOLE = {', tag="placed"': "", "Placed | Paid": "Placed"} | NO_PAYMENTS
SIMILAR = {"class Paid": "class Quoted(Placed):\n    pass\nclass Paid", "events=Placed": "events=Placed | Quoted"}
FIRST_TAG = {"Placed(Struct)": 'Placed(Struct, tag="placed")'} | option(f"upcast={{None: {converter()}}}")
PREORDER_CLASS = """
class Preordered(Struct, tag="preordered"):
    cents: int
    delivery: Delivery
    channel: Channel
    discount: int
"""
DECLARE_PREORDERS = {"class Paid": PREORDER_CLASS + "class Paid", "Placed | Paid": "Placed | Preordered | Paid"}
INVOICE_PREORDERS = {"event.data, Placed": "event.data, Placed | Preordered"}
APPEND_PREORDERS = {"Placed(1000": "Preordered(1000"}
REDUCER = {"state + total(event)": "state + total(event) + 1", "STATE = 650": "STATE = 651"}
READ_MODEL = {"row = (event.stream, ": "row = (event.stream, 1 + ", "ROW = 750": "ROW = 751"}
RENAME_COMMAND = {"sell": "place"}

HURRIED = [
    Change("Change nothing", WORKS, {}),
    # Events
    Change("Add a field that old code may ignore", WORKS, field_after(NOTE, 'referrer: journal.Ignorable[str] = ""')),
    Change("Add a field that old code must not ignore", REPORTED, USED_COUPON, subject="coupon"),
    Change(
        "Add a required field to an event",
        STOPS,
        field_after("channel: Channel", "shop: int") | {"discount=300": "shop=1, discount=300"},
        subject="shop",
    ),
    Change("Remove an event's unused field", WORKS, {NOTE: ""}),
    Change(
        "Remove an event's used field",
        REPORTED,
        {"discount: int = 0": "", " - placed.discount": "", ", discount=300": "", "Placed(1000": "Placed(700"},
        subject="discount",
    ),
    Change("Reorder an event's fields", WORKS, {NOTE: ""} | field_after("channel: Channel", NOTE)),
    Change("Rename an event's field that has a default", REFUSED, REBATE, subject="discount"),
    Change("Rename an event's required field", STOPS, {"cents": "gross"}),
    Change("Rename an event's nested field", REFUSED, {"postage": "freight"}, subject="postage"),
    Change(
        "Rename a field with an upcast but no new tag",
        REFUSED,
        REBATE | upcast("placed", "lambda old: {key.replace('discount', 'rebate'): old[key] for key in old}"),
        subject="discount",
    ),
    Change("Rename a field in an untagged union", REFUSED, REBATE, after=(UNTAGGED,), subject="discount"),
    Change("Add a similar event type to a single plain class", REFUSED, SIMILAR, after=(SOLE,), subject="Placed"),
    Change("Rename a field of a sole untagged class", REFUSED, REBATE, after=(SOLE,), subject="discount"),
    Change(
        "Rename a sole untagged class and its field",
        REPORTED,
        REBATE | {"Placed": "Sold"},
        after=(SOLE,),
        subject="discount",
    ),
    Change(
        "Change a default that stored events rely on",
        REFUSED,
        {"coupon: int = 0": "coupon: int = 100", "discount=300": "discount=200"},
        after=(NO_SNAPSHOTS, COUPON),
        subject="coupon",
    ),
    Change("Change the default of a field that is always stored", WORKS, {"discount: int = 0": "discount: int = 9"}),
    Change("Change a field's unit or meaning", WRONG, EUROS, after=(NO_SNAPSHOTS,)),
    Change("Change a field's type", STOPS, {NOTE: "note: tuple[str, ...] = ()"}),
    Change("Remove a field and add an unrelated one", REFUSED, UNRELATED, subject="note"),
    Change("Rename a tagged event class", WORKS, {"Placed": "Sold"}),
    Change("Rename a nested class", WORKS, {"Delivery": "Shipping"}),
    Change("Change a tag without an upcast", STOPS, NEW_TAG),
    Change("Add a member to an event's enum", WORKS, new_member("Channel", "WEB")),
    Change("Change a value of an event's enum", STOPS, {'"web"': '"online"'}),
    Change("Add an event type", WORKS, DECLARE_PREORDERS | INVOICE_PREORDERS | APPEND_PREORDERS),
    # Results
    Change("Add an unused field to a result", WORKS, field_after("surcharge: int = 0", "shelf: int = 0")),
    Change("Rename a result's field that has a default", WRONG, {"surcharge": "fee"}),
    Change("Rename a result's required field", STOPS, {"depot": "site"}),
    Change("Add a member to a result's enum", WORKS, new_member("Depot", "NORTH")),
    # Reducers, commands, intents and read models
    Change("Change a reducer", WORKS, REDUCER),
    Change("Change a read model", WRONG, READ_MODEL),
    Change("Rename a command", STOPS, RENAME_COMMAND),
    Change(
        "Add a type to intents",
        WRONG,
        INVOICE_PREORDERS | APPEND_PREORDERS,
        after=(NO_PAYMENTS | DECLARE_PREORDERS,),
    ),
]

SAFE = [
    Change("New tag for a renamed field", WORKS, REBATE | NEW_TAG | upcast("placed", converter())),
    Change("New tag for an added field", WORKS, USED_COUPON | NEW_TAG | upcast("placed", converter())),
    Change(
        "New tag for another unit", WORKS, EUROS | NEW_TAG | upcast("placed", converter(cents="old['cents'] // 100"))
    ),
    Change(
        "New class name in an untagged union",
        WORKS,
        REBATE | {"Placed": "PlacedV2"} | upcast("Placed", converter(to="PlacedV2")),
        after=(UNTAGGED,),
    ),
    Change("First tag for a sole class", WORKS, FIRST_TAG, after=(SOLE,)),
    Change(
        "Second tag for a sole class",
        WORKS,
        REBATE | NEW_TAG | {"old['rebate']": "old['discount']", "upcast={": f"upcast={{'placed': {converter()}, "},
        after=(SOLE, FIRST_TAG),
    ),
    Change(
        "Explicit value in place of a new default",
        WORKS,
        {"discount=300": "discount=200, coupon=100"},
        after=(NO_SNAPSHOTS, COUPON),
    ),
    Change(
        "One start that only warns",
        WORKS,
        UNRELATED | option('check_types="warn" if IS_FIRST_START else "refuse"'),
        subject="note",  # This way overrules the check.
    ),
    Change("Alias for a command", WORKS, RENAME_COMMAND | {"def settle": "sell = place\ndef settle"}),
    Change("New version of a reducer", WORKS, REDUCER | {"apply=owed": "apply=owed, version=2"}),
    Change("New version of a read model", WORKS, READ_MODEL | {"reset=TABLES": "reset=TABLES, version=2"}),
    Change("Type in intents before its events", WORKS, APPEND_PREORDERS, after=(DECLARE_PREORDERS, INVOICE_PREORDERS)),
]
