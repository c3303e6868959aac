"""The changes to `shop.py`, each with the worst outcome of its three deployments."""

from dataclasses import dataclass
from pathlib import Path

from tests.faults.deployments.campaign import Outcome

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
    limit: str = ""
    """For a change that goes wrong without a warning, the words with which the page of hazards admits that."""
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
VOUCHER = "voucher: int = 0"
WELCOME = 'mail(order.stream, "welcome")'
PACK = 'instruct(order.stream, "pack")'
RESERVE = "booking = reserve(order.stream)"
SETTLE = "app.journal.execute(settle, order.stream)"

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
SOLE = {', tag="placed"': "", "Placed | Paid": "Placed", SETTLE: "", "STATE = 650": "STATE = 750"}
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
INVOICE_PREORDERS = {
    "reaction(Placed": "reaction(Placed | Preordered",
    "Committed[Placed]": "Committed[Placed | Preordered]",
}
APPEND_PREORDERS = {"Placed(1000": "Preordered(1000"}
ORDER_CLASS = """
@dataclass
class OrderV2:
    stream: str
    price: int
    extras: Extras
    method: Method
    credit: int
"""
INPUT_UNION = {
    "class Depot": ORDER_CLASS + "class Depot",
    "order: Order": "order: Order | OrderV2",
    "order.voucher": "(order.voucher if isinstance(order, Order) else order.credit)",
    "submit(Order(": "submit(OrderV2(",
    "voucher=200": "credit=200",
}
NESTED_CLASSES = """
@dataclass
class ExtrasV2:
    paper: int

@dataclass
class OrderV2:
    stream: str
    price: int
    extras: ExtrasV2
    method: Method
    voucher: int = 0
"""
NESTED_UNION = {
    "class Depot": NESTED_CLASSES + "class Depot",
    "order: Order": "order: Order | OrderV2",
    "order.extras.wrapping": "(order.extras.wrapping if isinstance(order, Order) else order.extras.paper)",
    "Order(stream, 900, Extras(": "OrderV2(stream, 900, ExtrasV2(",
}
DICT_HANDLER = """
class Cart(TypedDict):
    stream: str
    voucher: NotRequired[int]

@app.handler
def fulfil(cart: Cart) -> None:
    process(Order(cart["stream"], 900, Extras(20), Method.CARD, cart.get("voucher", 0)))
"""
DICT_INPUT = {
    "import Any": "import Any, NotRequired, TypedDict",
    "@app.handler\ndef fulfil": DICT_HANDLER + "def process",
    "Order(stream, 900, Extras(20), Method.CARD, voucher=200)": "Cart(stream=stream, voucher=200)",
}
SECOND_DICT_HANDLER = """
from journal.errors import JobNotFoundError

class CartV2(TypedDict):
    stream: str
    credit: NotRequired[int]

@app.handler
def fulfil_v2(cart: CartV2) -> None:
    process(Order(cart["stream"], 900, Extras(20), Method.CARD, cart.get("credit", 0)))

def job_of(stream: str) -> Any:
    try:
        fulfil.job(stream).info()
    except JobNotFoundError:
        return fulfil_v2.job(stream)
    return fulfil.job(stream)
"""
NEW_HANDLER = {
    "fulfil.job(stream)": "job_of(stream)",
    "fulfil.submit(Cart(stream=stream, voucher=": "fulfil_v2.submit(CartV2(stream=stream, credit=",
    "HANDLERS = [": SECOND_DICT_HANDLER + "HANDLERS = [fulfil_v2, ",
}
NEW_RESERVE = """
@dataclass
class BookingV2:
    fee: int = 0

@app.effect
def reserve_v2(stream: str) -> BookingV2:
    provider(stream, "reserve")
    return BookingV2(30)
"""
NEW_SETTLE = """
def pay(tx: Transaction, stream: str) -> None:
    settle(tx, stream)
"""
REDUCER = {"state + total(event)": "state + total(event) + 1", "STATE = 650": "STATE = 651"}
READ_MODEL = {"row = (event.stream, ": "row = (event.stream, 1 + ", "ROW = 750": "ROW = 751"}
EXPECT_TERMS = {"CALLS = [": 'CALLS = ["terms", '}
EXPECT_INSURANCE = {"CALLS = [": 'CALLS = ["insure 1", '}
INSURE = 'account(order.stream, "insure", 1)'
TERMS = 'mail(order.stream, "terms")'
NO_PACKING = {PACK: "", '"pack", ': ""}
RENAME_COMMAND = {"sell": "place"}

HURRIED = [
    Change("Change nothing", WORKS, {}),
    # Events
    Change("Add a field that old code may ignore", WORKS, field_after(NOTE, 'referrer: str = ""')),
    Change("Add a field that old code must not ignore", WRONG, USED_COUPON, limit="Old code ignores an added field"),
    Change(
        "Add a required field to an event",
        STOPS,
        field_after("channel: Channel", "shop: int") | {"discount=300": "shop=1, discount=300"},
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
        REPORTED,
        {"coupon: int = 0": "coupon: int = 100", "discount=300": "discount=200"},
        after=(NO_SNAPSHOTS, COUPON),
        subject="coupon",
    ),
    Change("Change the default of a field that is always stored", WORKS, {"discount: int = 0": "discount: int = 9"}),
    Change("Change a field's unit or meaning", WRONG, EUROS, after=(NO_SNAPSHOTS,), limit="a changed unit"),
    Change("Change a field's type", STOPS, {NOTE: "note: tuple[str, ...] = ()"}),
    Change("Remove a field and add an unrelated one", REFUSED, UNRELATED, subject="note"),
    Change("Rename a tagged event class", WORKS, {"Placed": "Sold"}),
    Change("Rename a nested class", WORKS, {"Delivery": "Shipping"}),
    Change("Change a tag without an upcast", STOPS, NEW_TAG),
    Change("Add a member to an event's enum", WORKS, new_member("Channel", "WEB")),
    Change("Change a value of an event's enum", STOPS, {'"web"': '"online"'}),
    Change("Add an event type", WORKS, DECLARE_PREORDERS | INVOICE_PREORDERS | APPEND_PREORDERS),
    # Inputs
    Change("Add an unused field to an input", WORKS, field_after(VOUCHER, "points: int = 0")),
    Change(
        "Add a used field to an input",
        WRONG,
        field_after(VOUCHER, "points: int = 0")
        | {"voucher=200": "points=200", "order.price": "order.price - order.points"},
        limit="After a rollback, old code ignores an input's new fields",
    ),
    Change("Rename an input's field that has a default", REFUSED, {"voucher": "credit"}, subject="voucher"),
    Change("Rename an input's required field", STOPS, {"price": "gross"}),
    Change("Rename an input's nested field", REFUSED, {"wrapping": "paper"}, subject="wrapping"),
    Change("Rename an input's class", WORKS, {"Order": "Purchase"}),
    Change("Add a member to an input's enum", WORKS, new_member("Method", "CARD")),
    # Results
    Change("Add an unused field to a result", WORKS, field_after("surcharge: int = 0", "shelf: int = 0")),
    Change("Rename a result's field that has a default", REPORTED, {"surcharge": "fee"}, subject="surcharge"),
    Change("Rename a result's required field", STOPS, {"depot": "site"}),
    Change("Add a member to a result's enum", WORKS, new_member("Depot", "NORTH")),
    # Messages
    Change("Add an unused field to a message", WORKS, field_after("gratuity: int = 0", "desk: int = 0")),
    Change("Rename a message's field that has a default", WRONG, {"gratuity": "tip"}, limit="a message's class"),
    Change(
        "Add a member to a message's enum",
        WRONG,
        new_member("Role", "CLERK"),
        limit="rejects a message that it cannot read",
    ),
    # Reducers, commands, reactions and read models
    Change("Change a reducer", REPORTED, REDUCER, subject="changed the reducer"),
    Change("Change a read model", WRONG, READ_MODEL, limit="a read model that changes without a new `version`"),
    Change("Rename a command", STOPS, RENAME_COMMAND),
    Change("Rename a reaction's function", WORKS, {"def invoice": "def bill", "invoice]": "bill]"}),
    Change(
        "Add a type to a reaction",
        WRONG,
        INVOICE_PREORDERS | APPEND_PREORDERS,
        after=(DECLARE_PREORDERS,),
        limit="a reaction's new type",
    ),
    # Calls
    Change("Insert an effect", STOPS, EXPECT_INSURANCE | {PACK: f"{INSURE}\n    {PACK}"}),
    Change("Remove an effect", STOPS, NO_PACKING),
    Change(
        "Insert a mail that matches another",
        STOPS,
        EXPECT_TERMS | {WELCOME: f"{TERMS}\n    {WELCOME}"},
        after=(NO_PACKING,),
    ),
    Change("Remove a mail that matches another", STOPS, {WELCOME: "", '"welcome", ': ""}, after=(NO_PACKING,)),
    Change("Change an effect's argument", STOPS, {'"pack"': '"box"'}),
    Change("Rename an effect", STOPS, {"instruct": "assign"}),
    Change("Rename a handler", STOPS, {"fulfil": "complete"}),
]

SAFE = [
    Change("Patched sleep", WORKS, {PACK: f'{PACK}\n    if app.patched("pause"):\n        app.sleep("pause", 1)'}),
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
    Change("Union with a new input class", WORKS, INPUT_UNION),
    Change("New input class alone", WORKS, {"Order | OrderV2": "OrderV2"}, after=({}, INPUT_UNION)),
    Change("New outermost class for a nested field", WORKS, NESTED_UNION),
    Change("New handler for a TypedDict input", WORKS, NEW_HANDLER, after=(DICT_INPUT,)),
    Change(
        "One start that only warns",
        WORKS,
        UNRELATED | option('check_types="warn" if IS_FIRST_START else "refuse"'),
        subject="note",  # This way overrules the check.
    ),
    Change(
        "Stored name for a message's field",
        WORKS,
        {
            "gratuity": "tip",
            "tip: int = 0": 'tip: int = field(default=0, name="gratuity")',
            "import Struct": "import Struct, field",
        },
    ),
    Change("Alias for a command", WORKS, RENAME_COMMAND | {"def settle": "sell = place\ndef settle"}),
    Change(
        "Patched command in a handler",
        WORKS,
        {"def settle": NEW_SETTLE + "def settle", "execute(settle": 'execute(pay if app.patched("pay") else settle'},
        after=({SETTLE: "", PACK: f"{PACK}\n    {SETTLE}"},),
    ),
    Change("Patched insertion", WORKS, EXPECT_INSURANCE | {PACK: f'if app.patched("insure"): {INSURE}\n    {PACK}'}),
    Change("Patched mail", WORKS, EXPECT_TERMS | {WELCOME: f'if app.patched("terms"): {TERMS}\n    {WELCOME}'}),
    Change("Patched removal", WORKS, {PACK: f'if not app.patched("unpacked"): {PACK}', '"pack", ': ""}),
    Change(
        "Patched result",
        WORKS,
        {
            "def settle": NEW_RESERVE + "def settle",
            RESERVE: 'fee = reserve_v2(order.stream).fee if app.patched("fee") else reserve(order.stream).surcharge',
            "booking.surcharge": "fee",
        },
    ),
    Change("Argument outside match", WORKS, {'"pack"': '"box"', "\ndef instruct": '(match=["stream"])\ndef instruct'}),
    Change("Old name for an effect", WORKS, {"instruct": "assign", "\ndef assign": '(name="instruct")\ndef assign'}),
    Change("Old name for a handler", WORKS, {"fulfil": "complete", "\ndef complete": '(name="fulfil")\ndef complete'}),
    Change("New version of a reducer", WORKS, REDUCER | {"apply=owed": "apply=owed, version=2"}),
    Change("New version of a read model", WORKS, READ_MODEL | {"reset=TABLES": "reset=TABLES, version=2"}),
    Change(
        "Type in a reaction before its events", WORKS, APPEND_PREORDERS, after=(DECLARE_PREORDERS, INVOICE_PREORDERS)
    ),
]
