"""Keeps the table `sales` up to date, with one row for each booking."""

from database import ReadModelSession, Sale
from domain import CheckedOut, Event, Held, Paid, RecheckDue, Refunded, seats
from sqlalchemy.ext.asyncio import AsyncSession

from journal import Committed
from journal.contrib.sql import ReadModel


async def update_sale(db: AsyncSession, event: Committed[Event]) -> None:
    data = event.data
    if isinstance(data, RecheckDue):
        return
    if isinstance(data, Held):
        seat = event.stream.removeprefix(seats.prefix)
        sale = Sale(booking=data.booking, seat=seat)
        sale.booked_at = event.at
        db.add(sale)
    else:
        sale = await db.get_one(Sale, data.booking)

    sale.status = data.type
    if isinstance(data, CheckedOut):
        sale.cents = data.cents
    elif isinstance(data, Paid):
        sale.charge = data.charge
    elif isinstance(data, Refunded):
        sale.charge = data.charge
        sale.refund = data.refund


sales = ReadModel(
    "sales",
    ReadModelSession,
    update_sale,
    reset=["DELETE FROM sales"],
    version=2,
)
