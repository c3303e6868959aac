"""Empty the table `sales` for the service to refill: `python rebuild.py`."""

import asyncio
import logging

import database
from domain import seats
from read_model import sales

import journal


async def rebuild() -> None:
    location = database.JOURNAL_LOCATION
    try:
        async with journal.open_async(location, state=seats) as j:
            await sales.rebuild_async(j)
    finally:
        await database.read_model_engine.dispose()


if __name__ == "__main__":
    logging.basicConfig(level="INFO")
    asyncio.run(rebuild())
