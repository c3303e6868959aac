"""An event on its way into the log."""

from typing import Any

import msgspec


class NewOperation(msgspec.Struct, eq=False, gc=False):
    """An encoded event to append."""

    stream: str
    op_id: str
    actor: str
    draft: tuple[bytes, Any]  # the payload, and the value decoded from it
    metadata: bytes = b""
    original_at: int | None = None  # set only for an imported event
