"""Remembers the secrets that an effect has used, so that they can be found in the text of its errors."""

import contextlib
import json
import re
from collections.abc import Iterable, Iterator
from contextvars import ContextVar
from typing import Final
from urllib.parse import quote, quote_plus

from journal._base.support.causes import exception_chain
from journal._base.support.marks import SECRETS

_SECRET_CHARS_MIN: Final = 8
"""A shorter string would also match ordinary words and numbers."""
_SECRET_CHARS_MAX: Final = 256
"""A longer secret is recognized by its start, because an error may quote only that. All text after it is masked."""

_secrets: Final[ContextVar[set[str] | None]] = ContextVar("journal_secrets", default=None)
"""The secrets of the current `hiding` block. All calls in it share the set, as their errors are chained."""


def hiding() -> contextlib.AbstractContextManager[None]:
    """Keep the secrets that are passed to `hide` until the block ends, or until the enclosing block does.

    An exception that leaves the block keeps them for `error_text`, because another thread may log it much later.
    """
    return _Secrets() if _secrets.get() is None else contextlib.nullcontext()


class _Secrets(set[str]):
    """The secrets of an outermost `hiding` block. They are neither printed nor pickled with an exception."""

    __repr__ = object.__repr__

    def __enter__(self) -> None:
        self._token = _secrets.set(self)

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        try:  # noqa: SIM105 - suppress() is slow
            _secrets.reset(self._token)
        except ValueError:
            pass  # The garbage collector closes a coroutine in another context.
        if self and error is not None:
            for each in exception_chain(error):
                self.update(vars(each).get(SECRETS, ()))  # A shared future raises one exception in several blocks.
                vars(each)[SECRETS] = self

    def __reduce__(self) -> tuple[type, tuple[()]]:
        return tuple, ()


def inherit_secrets(error: BaseException, quoted: BaseException) -> None:
    """Make `error_text` mask the secrets of `quoted` and its cause in `error`, which may repeat their messages."""
    secrets = _Secrets()
    for source in (error, quoted, quoted.__cause__):
        secrets.update(getattr(source, SECRETS, ()))
    vars(error)[SECRETS] = secrets


def is_hiding() -> bool:
    """Return whether the current code is in a `hiding` block."""
    return _secrets.get() is not None


def hide(texts: Iterable[str]) -> None:
    """Make `mask_credentials` mask some texts from now on."""
    secrets = _secrets.get()
    if secrets is not None:
        found = {text.strip()[:_SECRET_CHARS_MAX] for text in texts}
        words = {word for text in found for word in re.split(r"[\s:;=]", text)}  # as in "Bearer TOKEN"
        found |= {word for word in words if re.search(r"\d", word)}
        secrets.update({text for text in found if len(text) >= _SECRET_CHARS_MIN})


def find_secrets(text: str, secrets: Iterable[str]) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each of `secrets` and of the hidden ones, even if it was escaped once or twice."""
    for secret in {*secrets, *(_secrets.get() or ())}:
        if not all(word in text for word in re.findall(r"[A-Za-z0-9]+", secret)):
            continue  # A shortcut: no escape changes a letter or a digit.
        data = secret.encode(errors="replace")
        forms = {twice for once in _escaped(secret) for twice in _escaped(once)}
        for form in forms | {quote(data), quote(data, safe=""), quote_plus(data)}:
            end = 0
            while (start := text.find(form, end)) >= 0:
                end = start + len(form)
                if len(secret) == _SECRET_CHARS_MAX:
                    end = len(text)
                yield start, end


def _escaped(text: str) -> set[str]:
    """Return a text as it is, and as it appears inside a string literal of Python or JSON."""
    literals = [repr(text), ascii(text), repr(text.encode(errors="replace"))[1:]]
    forms = {literal[1:-1] for literal in literals}
    # Python escapes an apostrophe only if the whole string also has a quotation mark.
    forms |= {re.sub(r"(?<!\\)'", r"\\'", form) for form in forms}
    return forms | {text, json.dumps(text)[1:-1], json.dumps(text, ensure_ascii=False)[1:-1]}
