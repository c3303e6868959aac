"""The default key of a tool call. It is the same after a crash and in time travel, and differs in each turn."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from langchain_core.messages import AIMessage
from langchain_core.runnables import ensure_config
from langgraph.constants import CONFIG_KEY_CHECKPOINTER
from langgraph.errors import GraphBubbleUp

from journal import App, EffectPrunedError, EffectRecord
from journal._codec.keys import encode_key
from journal._core.effects import ledger
from journal.contrib.langgraph._outcomes import EffectUnresolvedError, MissingKeyError

# LangGraph has no public accessor for these. If it renames one, calls are rejected rather than repeated.
_DURABILITY: Final = "__pregel_durability"
_READ: Final = "__pregel_read"

Key = tuple[str | int, ...]

_running: Final[list[Key]] = []
"""The keys of the calls that this process is making."""


def call_key(app: App, name: str) -> Key:
    """Return the key parts for the current call of an effect. This reads the journal."""
    config = ensure_config()
    settings, call_id = config["configurable"], config["metadata"].get("lc_tool_call_id")
    if not call_id:
        raise MissingKeyError(
            f"tool {name!r} cannot see its tool call ID, which tool.invoke(tool_call) does not pass on; "
            "use ToolNode(tools).invoke(state) in your node, or pass key= to at_most_once"
        )
    if not settings.get(CONFIG_KEY_CHECKPOINTER) or settings.get(_DURABILITY) != "sync":
        raise MissingKeyError(
            f"tool call ID {call_id!r} might not survive a crash; "
            'run the graph with a checkpointer and durability="sync", or pass key= to at_most_once'
        )
    parts = str(settings["thread_id"]), call_id
    if _is_recorded(app, (name, *parts)):  # Version 0.2 has made the call.
        return parts
    origin = _origin(settings, call_id)
    if not _is_recorded(app, (name, *parts, origin)):
        _check_earlier_calls(app, (name, parts[0]), origin)
    return *parts, origin


@contextlib.contextmanager
def running(key: Key) -> Iterator[None]:
    """Note that a call is in progress, so that a parallel branch does not take it for an interrupted one."""
    _running.append(key)
    try:
        yield
    finally:
        _running.remove(key)


def _check_earlier_calls(app: App, prefix: Key, origin: str | int) -> None:
    """Refuse a new call while a call that another message of the thread requested has an unknown outcome.

    Code that catches every exception, such as `with_fallbacks`, lets the model ask again under a new ID.
    """
    journal = app.journal
    for listed in [*journal.unfinished(prefix=prefix), *journal.effects(phase="uncertain", prefix=prefix)]:
        if not _is_unknown(app, listed) or listed.key[-1] == origin or listed.key in _running:
            continue
        record = journal.record(listed.key)  # The call may have ended since it was listed.
        if record is not None and _is_unknown(app, record):
            advice = (
                "this earlier call of the tool may have happened, so a new call in its thread was refused; "
                "resolve it, and do not pass its error to the model"
            )
            raise EffectUnresolvedError(record.key, "uncertain", record, advice=advice)


def stop_if_unknown(app: App, key: Key, error: Exception) -> None:
    """Stop the graph if a call may have acted before it raised `error`. This reads the journal.

    An idempotent effect raises its function's own exception. The model would then ask again, under a new key.
    """
    if not isinstance(error, GraphBubbleUp) and _is_open(app, key):
        advice = "resume the graph to repeat the call under the same key"
        raise EffectUnresolvedError(key, "run-failed", app.journal.record(key), advice=advice) from error


def _is_unknown(app: App, record: EffectRecord) -> bool:
    if record.phase == "failed":
        return _is_open(app, record.key)
    return record.phase in ("intent", "uncertain") and record.via != "resolve"


def _is_open(app: App, key: Any) -> bool:
    handle = app._sessions.get().handle  # noqa: SLF001 - private to users
    return ledger.is_open(handle.read(lambda reader: ledger.read_effect(reader, encode_key(key))))


def _is_recorded(app: App, key: Key) -> bool:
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
