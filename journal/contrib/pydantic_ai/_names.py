"""Reports names in `reconcile` and `repeatable` that match no tool."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from pydantic_ai import FunctionToolset

from journal._runtime.logs import structured


class ToolNames:
    """The configured names that have not been found among an agent's tools.

    An unknown name is not an error, because a server or a dynamic toolset may offer a tool only at times.
    """

    def __init__(self, configured: Iterable[str]) -> None:
        self._unseen = set(configured)

    def note(self, names: Iterable[str]) -> None:
        """Note names that the agent has."""
        self._unseen.difference_update(names)

    def note_listing(self, toolset_kind: str, listing: Any) -> None:
        """Note the recorded list of tools of an MCP or dynamic toolset."""
        self.note(listing["tools"] if toolset_kind == "dynamic" else listing)

    def warn_once(self, agent: Any) -> None:
        """Log the names that match no tool. Call it after the toolsets have been listed."""
        if not self._unseen:
            return
        unknown, self._unseen = self._unseen, set()
        leaves: list[Any] = []
        for toolset in agent.toolsets:
            toolset.apply(leaves.append)
        known = {name for leaf in leaves if isinstance(leaf, FunctionToolset) for name in leaf.tools}
        if names := sorted(unknown - known):
            structured(None).warning(
                "unknown_tools", agent=agent.name, names=names, advice="use each tool's own name, without a prefix"
            )
