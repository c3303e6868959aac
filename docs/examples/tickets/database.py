"""The locations of the data, the connection pools and the tables."""

import os
from datetime import datetime

from sqlalchemy import DateTime, make_url
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

url = os.environ.get("DATABASE_URL")
JOURNAL_LOCATION = url or "tickets.journal"
TABLES_URL = (
    make_url(url).set(drivername="postgresql+asyncpg")
    if url
    else "sqlite+aiosqlite:///tickets.sqlite"
)

# With one pool, requests that wait for the read model could hold all the
# connections that it needs.
request_engine = create_async_engine(TABLES_URL, pool_pre_ping=True)
read_model_engine = create_async_engine(TABLES_URL, pool_pre_ping=True)
RequestSession = async_sessionmaker(request_engine)
ReadModelSession = async_sessionmaker(read_model_engine)


class Base(DeclarativeBase):
    pass


class Sale(Base):
    __tablename__ = "sales"

    booking: Mapped[str] = mapped_column(primary_key=True)
    seat: Mapped[str]
    status: Mapped[str]  # the type of the booking's latest event
    cents: Mapped[int | None]
    charge: Mapped[str | None]
    refund: Mapped[str | None]
    booked_at: Mapped[datetime | None] = mapped_column(DateTime(timezone=True))
