"""Keep a LangGraph tool from running twice when a graph resumes after a crash. Requires the `langgraph` extra."""

try:
    import langgraph.prebuilt  # noqa: F401 - for the message below
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "journal.contrib.langgraph requires LangGraph; "
        "in your clone of effect-journal, run: pip install '.[langgraph]'",
        name=error.name,
    ) from error

from journal.contrib.langgraph._tools import at_most_once

__all__ = ["at_most_once"]
