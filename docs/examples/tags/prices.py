"""An order is accepted only while the prices that the customer saw apply."""

from msgspec import Struct

from journal import Refused, Tag, Transaction


class Priced(Struct, tag=True):
    product: str
    cents: int


class Ordered(Struct, tag=True):
    cart: dict[str, int]  # the price of each product, in cents


# The tag leaves out orders, so one order never makes another run again.
prices = Tag("price", Priced, lambda event: event.product)

Event = Priced | Ordered
TAGS = [prices]


def set_price(tx: Transaction, product: str, cents: int) -> None:
    tx.append(f"product-{product}", Priced(product, cents))


def order(tx: Transaction, customer: str, cart: dict[str, int]) -> None:
    for product, cents in cart.items():
        latest = tx.read(prices(product), limit=1, backwards=True)
        if not latest:
            raise Refused(f"{product} is not for sale")
        if latest[0].data.cents != cents:
            raise Refused(f"the price of {product} has changed")
    tx.append(f"customer-{customer}", Ordered(cart))
