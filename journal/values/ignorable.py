"""The mark for a new field of an event that earlier releases may ignore."""

from __future__ import annotations

from typing import Annotated, Final

from journal._base.support.generics import T

IGNORABLE: Final = "journal: earlier releases may ignore this field"

Ignorable = Annotated[T, IGNORABLE]
"""Marks a new field of an event that earlier releases may ignore, as in `note: Ignorable[str | None] = None`.

An old worker silently acts without a field that it doesn't know. So while another process has the journal open for
writing, `journal.open` refuses an event class that has gained a field without this mark.

The mark also covers the fields of any class inside the marked field, which helps if that class comes from a library.
It isn't stored, and type checkers see only the type in the brackets.
"""
