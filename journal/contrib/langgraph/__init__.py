"""Keep a LangGraph tool from running twice when a graph resumes after a crash. Requires the `langgraph` extra."""

from journal._support.exports import set_public_module
from journal._support.imports import requiring_extra

with requiring_extra("langgraph"):
    import langgraph.prebuilt  # noqa: F401 - only to check that it is installed

from journal.contrib.langgraph._tools import at_most_once

set_public_module(__name__, at_most_once)

__all__ = ["at_most_once"]
