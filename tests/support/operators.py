"""The name and the reason with which the tests' operator signs an action of `Admin`."""

from typing import Any

BY: dict[str, Any] = {"actor": "ann", "reason": "ticket 7"}
