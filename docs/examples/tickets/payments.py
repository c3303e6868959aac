"""A fake payment provider. Replace this module with calls to your own."""

import asyncio

from journal.testing import FakeProvider

provider = FakeProvider("payments.sqlite", proves_absence=True)


class CardDeclinedError(Exception):
    pass


async def create_charge(reference: str, card: str, cents: int) -> str:
    """Charge a card, and return the receipt. A second call charges again."""
    if card == "declined":
        raise CardDeclinedError(f"cannot charge {cents} cents")
    return await asyncio.to_thread(provider.deliver, reference)


async def find_charge(reference: str) -> str | None:
    """Return a charge's receipt. Raise `NotPerformed` if there is no charge."""
    return await asyncio.to_thread(provider.find, reference)
