"""A large pydantic state in the optional `eventsourcing` library."""

# mypy: allow-subclassing-any, allow-untyped-decorators

from typing import Any
from uuid import UUID

from eventsourcing.application import Application
from eventsourcing.domain import Aggregate, event

from benchmarks.scale.wide.models import PydanticBasket, PydanticLine
from benchmarks.support.peer import settings


class _Wishlist(Aggregate):
    def __init__(self, lines: list[dict[str, Any]]) -> None:
        self.basket = PydanticBasket.model_validate({"lines": lines})

    @event("Added")
    def add(self, line: dict[str, Any]) -> None:
        self.basket = PydanticBasket(lines=[*self.basket.lines, PydanticLine(**line)])


class Wishlist:
    """One cached aggregate. By default, the library hands out a deep copy of it for each change."""

    def __init__(self, location: str, lines: list[PydanticLine]) -> None:
        self._app = Application[UUID](settings(location) | {"AGGREGATE_CACHE_MAXSIZE": "1000"})
        wishlist = _Wishlist([line.model_dump() for line in lines])
        self._app.save(wishlist)
        self._id = wishlist.id

    def add(self, line: PydanticLine) -> None:
        """Load the aggregate, add a line and save the event."""
        wishlist: _Wishlist = self._app.repository.get(self._id)
        wishlist.add(line.model_dump())
        self._app.save(wishlist)

    def close(self) -> None:
        """Close the connections."""
        self._app.close()
