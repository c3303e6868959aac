"""Tells a bug in the application or in a fake from the failure of a provider.

The journal takes both for a failed attempt. If a deadline or `on_uncertain="continue"` then ends the process in an
orderly way, the scenario passes although one of its steps can never succeed.
"""

from __future__ import annotations

from typing import Final

from journal import Intent, NotPerformed
from journal._base.support.causes import exception_chain
from journal._base.support.marks import SHREDDED, WRAPPER, has_mark
from journal._engine.effects.options import options_of

_BUGS: Final = (AttributeError, LookupError, NameError, TypeError)


def find_bug(error: BaseException, intent: Intent) -> BaseException | None:
    """Return the bug behind an exception from one of an intent's functions, or `None` if it's an ordinary failure."""
    options = options_of(intent)
    declared: tuple[type[Exception], ...] = (NotPerformed, *options.permanent, *options.not_performed)
    # It's our helper that has made this a `NotPerformed`, so the application hasn't declared that it expects the cause.
    while isinstance(error, NotPerformed) and has_mark(error, WRAPPER) and error.__cause__ is not None:
        error = error.__cause__
    return _find_assertion(error, declared) or _find_crash(error, declared)


def _find_assertion(error: BaseException, declared: tuple[type[Exception], ...]) -> AssertionError | None:
    """Find a fake's objection, even if a client has wrapped it or the intent lists `Exception`."""
    expected = tuple(cls for cls in declared if cls is not Exception)
    if isinstance(error, expected):
        return None
    for each in exception_chain(error, with_context=False):
        if isinstance(each, AssertionError) and not isinstance(each, expected):
            return each
    return None


def _find_crash(error: BaseException, declared: tuple[type[Exception], ...]) -> BaseException | None:
    """Find one of `_BUGS`. Causes don't count, because correct code often turns a `KeyError` into its own exception."""
    if isinstance(error, declared) or has_mark(error, SHREDDED):
        return None
    if isinstance(error, _BUGS):
        return error
    for member in _members_of(error):
        if crash := _find_crash(member, declared):
            return crash
    return None


def _members_of(error: BaseException) -> tuple[BaseException, ...]:
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()
