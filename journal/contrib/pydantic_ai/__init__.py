"""Let Pydantic AI agents resume after a crash without repeating tool calls. Requires the `pydantic-ai` extra."""

try:
    import pydantic_ai  # noqa: F401 - for the message below
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "journal.contrib.pydantic_ai requires Pydantic AI; "
        "in your clone of effect-journal, run: pip install '.[pydantic-ai]'",
        name=error.name,
    ) from error

from journal.contrib.pydantic_ai._capability import JournalDurability
from journal.contrib.pydantic_ai._waits import fail_external_event, resolve_external_event

__all__ = ["JournalDurability", "fail_external_event", "resolve_external_event"]
