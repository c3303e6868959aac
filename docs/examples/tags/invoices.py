"""Each year's invoices are numbered from 1, without gaps or duplicates."""

from msgspec import Struct

from journal import Tag, Transaction


class Invoiced(Struct, tag=True):
    year: int
    number: int
    cents: int


by_year = Tag("invoice-year", Invoiced, lambda event: str(event.year))

Event = Invoiced
TAGS = [by_year]


def invoice(tx: Transaction, customer: str, year: int, cents: int) -> None:
    latest = tx.read(by_year(str(year)), limit=1, backwards=True)
    number = latest[0].data.number + 1 if latest else 1
    tx.append(f"customer-{customer}", Invoiced(year, number, cents))
