"""Reads the HTTP status from the response or the exception of any common client."""

from __future__ import annotations

from typing import Final

ERROR_STATUSES: Final = range(400, 600)
"""Any other number in an attribute such as `status` isn't the HTTP status of an error."""
_STATUS_ATTRIBUTES: Final = ("status_code", "http_status", "status")


def error_status(owner: object) -> int | None:
    """Return the 4xx or 5xx status that an object has in one of the usual attributes, or `None`."""
    for name in _STATUS_ATTRIBUTES:
        status = attribute(owner, name)
        if isinstance(status, int) and status in ERROR_STATUSES:
            return status
    return None


def attribute(owner: object, name: str) -> object:
    """Return an attribute, or `None` if it's missing or raises."""
    try:
        return getattr(owner, name)
    except Exception:  # noqa: BLE001 - an application's property may raise anything
        return None
