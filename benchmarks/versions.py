"""The names that differ between this version and 0.7, for code that also runs with the baseline's library."""

import operator
from collections.abc import Callable
from typing import Any

from journal import App

_IS_0_7 = not hasattr(App, "reaction")

data_of: Callable[[Any], Any] = operator.attrgetter("operation" if _IS_0_7 else "data")


def events_option(events: object) -> dict[str, Any]:
    """Return the keyword argument that declares the types of a journal's events."""
    return {"operation" if _IS_0_7 else "events": events}


def reaction(app: Any, event_type: type) -> Callable[[Callable[..., Any]], Any]:
    """Return the decorator that declares a reaction."""
    declare: Callable[[Callable[..., Any]], Any] = app.handler(on=event_type) if _IS_0_7 else app.reaction(event_type)
    return declare
