"""Let Pydantic AI agents resume after a crash without repeating tool calls. Requires the `pydantic-ai` extra."""

from journal._support.exports import set_public_module
from journal._support.imports import requiring_extra

with requiring_extra("pydantic-ai"):
    import pydantic_ai  # noqa: F401 - only to check that it is installed

from journal.contrib.pydantic_ai._capability import JournalDurability
from journal.contrib.pydantic_ai._waits import fail_external_event, resolve_external_event

set_public_module(__name__, JournalDurability, fail_external_event, resolve_external_event)

__all__ = ["JournalDurability", "fail_external_event", "resolve_external_event"]
