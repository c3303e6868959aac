"""Mutants that may survive, with reasons, by module and mutant name."""

from typing import Final

EQUIVALENT: Final[dict[str, dict[str, str]]] = {
    "journal._core.maintenance.resolution": {
        "clear_effect: return -> pass (3)": "the next iteration returns, unless a concurrent call has just restarted the key",
    },
}
