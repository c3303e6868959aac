"""What the sections of one status share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import cached_property
from typing import Final

from journal import Key
from journal._base.codec.text import format_second, one_line, shell_word, truncate
from journal._base.support.generics import T
from journal._ops.reports import labels
from journal._ops.reports.details import UncertainEffects, uncertain_effects
from journal._ops.reports.effect_states import ADVICE, state_of
from journal.admin import Admin, EffectDetail
from journal.cli.sections import print_paragraph, print_text
from journal.cli.tables import Prose
from journal.errors import StoredKey

_LISTED_MAX: Final = 10
"""The most items in each list, so that the output stays short."""
_ERROR_CHARS_MAX: Final = 160
"""Enough to recognize an error in a list. `journal show` prints all of it."""


class Report:
    """One run of `journal status`.

    Attributes:
        path: The journal's location, as a shell word.
        is_full: Whether `--full` was passed.
        is_about_one_stream: Whether `--stream` was passed.
        in_outage: The consumers for which the report must not offer to park or dismiss an event.
        limit: The most items in a list, or `None` for all.
    """

    def __init__(self, admin: Admin, path: str, *, is_full: bool, is_about_one_stream: bool) -> None:
        """Start a report in which no advice has been given yet."""
        self.admin = admin
        self.store = admin._ctx.store  # noqa: SLF001 - `Admin` doesn't offer every list that a status has
        self.indexes = admin._ctx.action_indexes  # noqa: SLF001 - likewise
        self.path = path
        self.is_full = is_full
        self.is_about_one_stream = is_about_one_stream
        self.in_outage: set[str] = set()
        self.limit = None if is_full else _LISTED_MAX
        self._given_advice: set[str] = set()

    @cached_property
    def uncertain(self) -> UncertainEffects:
        """The effects to check with their providers, which are read at the first use."""
        now = self.admin._ctx.now()  # noqa: SLF001 - the journal's clock is private to users
        return uncertain_effects(self.store, now, self.indexes, is_complete=self.is_full)

    def command(self, name: str, target: Key, options: str = "") -> str:
        """Return a command line that acts on an effect or a consumer of this journal."""
        return f"journal {name} {self.path} {shell_word(target)} {options}".rstrip()

    def describe_effect(self, key: StoredKey) -> str:
        """Return what people call an effect. Its key belongs in the commands that follow."""
        return labels.effect_label(self.store, key)

    def describe_event(self, op_id: str | None, stream: str | None, position: int | None) -> str | None:
        """Return the value of the fact "Event", or `None` if there is no event."""
        if not position:
            return None
        name = labels.event_label(self.store, position) or repr(op_id)
        return f"{name} in stream {stream!r} (position {position})"

    def advise(self, advice: str) -> None:
        """Print a paragraph of advice, unless an earlier section has it."""
        if advice not in self._given_advice:
            self._given_advice.add(advice)
            print_paragraph(advice)

    def advise_on(self, effects: Iterable[EffectDetail]) -> None:
        """Give the advice for the states of some effects. A success doesn't need any."""
        for state in sorted({state_of(effect) for effect in effects} - {"accepted"}):
            self.advise(ADVICE[state])

    def entries(self, items: Sequence[T], limit: int = _LISTED_MAX) -> Iterator[T]:
        """Yield the items that a section has room for. Print a blank line between them, and then count the rest."""
        shown = items if self.is_full else items[:limit]
        for number, item in enumerate(shown):
            if number:
                print()
            yield item
        if len(shown) < len(items):
            print()
            self.print_omitted(len(items), limit)

    def print_omitted(self, count: int, limit: int = _LISTED_MAX) -> None:
        """Say how many of a list's items were left out, if any."""
        if count > limit and not self.is_full:
            print_text(f"... and {count - limit:,} more; pass --full to see all")


def shorten(error: str | None) -> Prose:
    """Return the start of an error, for a list."""
    return Prose(truncate(one_line(error or ""), _ERROR_CHARS_MAX))


def format_moment(moment: datetime) -> str:
    """Format a time to the second, as the advice does."""
    return f"{format_second(moment)} UTC"
