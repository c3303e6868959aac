"""The links between the pages of a list, and back to the page on which an action began.

Most lists can only be read forwards, so each link carries a trail: the starts of the pages that came before it.
"""

from __future__ import annotations

import re
from typing import Any, Final

from journal.ui import fields
from journal.ui.fields import Fields

_TRAIL_BYTES_MAX: Final = 2_000
"""Keeps a link within the 8 kB that proxies commonly allow. The oldest starts are dropped first."""


def check_links(query: Fields) -> None:
    """Raise `ValueError` for an invalid trail, or for a way back that would lead the operator to another site."""
    if not re.fullmatch(r"/[a-z]*(\?.*)?", query.get("back", "/")):
        raise ValueError(f"{query['back']!r} is not a page of this site. Start again from the overview.")
    for name in query:
        if name.endswith("_trail"):
            fields.decode(query, name, list[str])


def without_notice(query: Fields) -> dict[str, str]:
    """Return a page's query without the report of the last action, which the next page must not show again."""
    return {name: value for name, value in query.items() if name not in ("done", "changed", "unchanged")}


def page_links(query: Fields, field: str, following: object) -> dict[str, dict[str, Any]]:
    """Return the query of each link by its label. `field` has the start of a page, and `following` that of the next."""
    trail_field = f"{field}_trail"
    trail = fields.decode(query, trail_field, list[str]) if trail_field in query else []
    first = {name: value for name, value in without_notice(query).items() if name not in (field, trail_field)}

    def link(start: object, earlier: list[str]) -> dict[str, Any]:
        while len(fields.to_json(earlier).encode()) > _TRAIL_BYTES_MAX:
            earlier = earlier[1:]
        return {**first, field: start or None, trail_field: fields.to_json(earlier) if earlier else None}

    links: dict[str, dict[str, Any]] = {"First page": first} if field in query else {}
    if trail:
        links["Previous page"] = link(trail[-1], trail[:-1])
    if following:
        links["Next page"] = link(following, [*trail, query.get(field, "")])
    return links
