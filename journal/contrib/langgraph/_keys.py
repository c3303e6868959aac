"""The default key of a tool call. It is the same after a crash and in time travel, and differs in each turn."""

from __future__ import annotations

from typing import Any, Final

from langchain_core.messages import AIMessage
from langchain_core.runnables import ensure_config
from langgraph.constants import CONFIG_KEY_CHECKPOINTER

from journal import App, EffectPrunedError

# LangGraph has no public accessor for these. If it renames one, calls are rejected rather than repeated.
_DURABILITY: Final = "__pregel_durability"
_READ: Final = "__pregel_read"


def call_key(app: App, name: str) -> tuple[str | int, ...]:
    """Return the key parts for the current call of an effect. This reads the journal."""
    config = ensure_config()
    settings, call_id = config["configurable"], config["metadata"].get("lc_tool_call_id")
    if not call_id:
        raise RuntimeError("the call has no tool call ID; run the tool in a ToolNode, or pass key= to at_most_once")
    if not settings.get(CONFIG_KEY_CHECKPOINTER) or settings.get(_DURABILITY) != "sync":
        raise RuntimeError(
            f"tool call ID {call_id!r} might not survive a crash; "
            'run the graph with a checkpointer and durability="sync", or pass key= to at_most_once'
        )
    parts = str(settings["thread_id"]), call_id
    if _is_recorded(app, (name, *parts)):  # Version 0.2 has made the call.
        return parts
    return *parts, _origin(settings, call_id)


def _is_recorded(app: App, key: tuple[str, ...]) -> bool:
    try:
        return app.journal.record(key) is not None
    except EffectPrunedError:
        return True


def _origin(settings: dict[str, Any], call_id: str) -> str | int:
    """Identify the message that requests a call, because some models reuse call IDs. Without one, identify the task."""
    read = settings[_READ]
    state = read(list(read.args[1]))
    for channel in sorted(state):
        messages = state[channel] if isinstance(state[channel], list | tuple) else [state[channel]]
        for index, message in reversed(list(enumerate(messages))):
            if isinstance(message, AIMessage) and any(call["id"] == call_id for call in message.tool_calls):
                return str(message.id) if message.id else index
    return str(settings["checkpoint_ns"])
