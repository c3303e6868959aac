"""The parts of a report that people scan: titles, labelled facts, and paragraphs with their commands set apart.

Prose is wrapped only on a terminal, so that `grep` finds whole sentences. IDs and commands are never wrapped, because
the line break would be copied with them.
"""

from __future__ import annotations

import shutil
import sys
from collections.abc import Mapping
from typing import Final

from journal._base.support.escaping import escape
from journal.cli.tables import INDENT, Prose, wrap

Facts = Mapping[str, str | None]
"""Values by their labels. An empty value is left out, and only `Prose` is wrapped."""

_COLUMNS_MAX: Final = 80
"""Longer lines are hard to read, even in a wide window."""
_COMMAND_INDENT: Final = "      "
_LABEL_COLUMNS: Final = 9


def print_section(title: str, facts: Facts | None = None) -> None:
    """Start a section."""
    print()
    print_wrapped(title)
    print_facts(facts or {})


def print_facts(facts: Facts) -> None:
    """Print each value after its label, aligned with the other values."""
    for label, value in facts.items():
        prefix = f"{INDENT}{label + ':':{_LABEL_COLUMNS}} "
        if value and isinstance(value, Prose):
            print_wrapped(value, prefix)
        elif value:
            print(prefix + escape(value))


def print_paragraph(text: str, *commands: str) -> None:
    """Print a paragraph after a blank line, followed by the commands that it introduces."""
    print()
    print_wrapped(text, INDENT)
    for command in commands:
        print(_COMMAND_INDENT + escape(command))


def print_wrapped(text: str, prefix: str = "") -> None:
    """Print prose after a prefix, and align any further lines with the first."""
    lines = [escape(text)]
    if sys.stdout.isatty():
        columns = min(shutil.get_terminal_size().columns, _COLUMNS_MAX)
        lines = wrap(escape(text), columns - len(prefix))
    for line in lines:
        print(prefix + line)
        prefix = " " * len(prefix)
