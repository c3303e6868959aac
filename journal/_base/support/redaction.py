"""Formats exceptions and their tracebacks without secrets, so that they can be stored and logged."""

import re
import sys
import traceback
from collections.abc import Callable
from typing import Final

from journal._base.support.escaping import escape
from journal._base.support.marks import SECRETS, WRAPPER, doubt_of
from journal._base.support.masking import MALFORMED_URL, find_credentials, find_mailboxes, mask_spans
from journal._base.support.sizes import TEXT_CHARS_MAX, TRACEBACK_CHARS_MAX

LIBRARY_DIRECTORY: Final = str(sys.modules["journal"].__file__).rpartition("__init__")[0]
_CHAINED_ERRORS_MAX: Final = 20
_IDENTIFIERS: Final = ("key", "stream", "op_id", "cursor", "path")
"""The attributes by which the library's errors name something that an operator has to find."""


def _identifiers(error: BaseException) -> str:
    """Return the keys and names in an error of the library. Its advice would not work if they were masked.

    Leaving an address in them reveals nothing new, because records and log lines have keys and names in full.
    """
    if not type(error).__module__.startswith("journal."):
        return ""
    return repr([vars(error).get(name) for name in _IDENTIFIERS])


def error_text(error: BaseException, redact: Callable[[str], str] | None = None, *, unwraps: bool = True) -> str:
    """Format an exception as `Type: text`, with secrets removed, so that it can be stored or logged.

    URLs, common forms of credentials, the secrets from `hide` and the mailboxes of email addresses are masked first.
    Then `redact`, the application's own function, can remove more. If that raises or does not return a string, only the
    type is returned. The result has at most `TEXT_CHARS_MAX` characters, and can be encoded as UTF-8. With `unwraps`,
    see `mark_wrapper`.
    """
    name, text = type(error).__name__, _message(error, redact)
    if unwraps and (WRAPPER in vars(error) or hasattr(type(error), WRAPPER)):
        cause = re.match(r"(\w+)[:;] ", text)
        name, text = (cause[1], text[cause.end() :]) if cause else ("", text)
    text = text[: 32 * TEXT_CHARS_MAX]  # Bounds the time for a huge text.
    credentials = find_credentials(text, vars(error).get(SECRETS, ()))
    text = mask_spans(text, [*credentials, *find_mailboxes(text, _identifiers(error))])
    if any(type(one).__module__.startswith("journal.") for one in (error, error.__cause__)):
        # The path of a rejected value is for the caller only, because its map keys may be content.
        text = re.sub(r"\$(?:\.[\w-]+|\[[\d.]+\])+", lambda path: re.sub(r"\.[\w-]+", "[...]", path[0]), text)
    if redact is not None:
        try:
            text = str.__str__(redact(text))
        except Exception:  # noqa: BLE001 - a faulty callback must not prevent an outcome from being recorded
            text = ""
    text = ": ".join(filter(None, (name, text))) or type(error).__name__
    text = text.encode("utf-8", "backslashreplace").decode()
    doubt = doubt_of(error)
    explanation = "" if doubt is None else f" ({doubt})"
    # Truncate last, because the patterns might not match a truncated credential.
    return text[: TEXT_CHARS_MAX - len(explanation)] + explanation


def split_error(stored: str | None) -> tuple[str, str]:
    """Return the type's name and the message in a result of `error_text`. Records and log lines have only that text."""
    name, _, message = (stored or "").partition(": ")
    return name, message


def _message(error: BaseException, redact: Callable[[str], str] | None) -> str:
    if isinstance(error, BaseExceptionGroup):
        members = (error_text(member, redact) for member in error.exceptions[:_CHAINED_ERRORS_MAX])
        return f"{error.message} ({'; '.join(members)})"
    if hasattr(type(error), WRAPPER) and hasattr(error, "_recorded_message"):
        return str(error._recorded_message())  # noqa: SLF001 - not part of the error's public interface
    return safe_str(error)


def traceback_text(error: BaseException, redact: Callable[[str], str] | None = None) -> str:
    """Format an exception's traceback as Python does, but with secrets removed, so that it can be stored or logged.

    Each message is cleaned by `error_text`, and escaped so that it cannot start a line. Source lines, local values and
    the frames of this library are left out. If the text is longer than `TRACEBACK_CHARS_MAX` characters, its middle is
    cut.
    """
    text = "\n".join(map(escape, _format_chain(error, redact, set())))
    if len(text) <= TRACEBACK_CHARS_MAX:
        return text
    cut = "\n  [...] "
    half = (TRACEBACK_CHARS_MAX - len(cut)) // 2
    return text[:half] + cut + text[-half:]


def _format_chain(error: BaseException, redact: Callable[[str], str] | None, seen: set[int]) -> list[str]:
    if id(error) in seen or len(seen) >= _CHAINED_ERRORS_MAX:
        return []
    seen.add(id(error))
    lines = []
    context = None if error.__suppress_context__ else error.__context__
    if error.__cause__ is not None and (earlier := _format_chain(error.__cause__, redact, seen)):
        lines += [*earlier, "", "The above exception was the direct cause of the following exception:", ""]
    elif isinstance(context, Exception) and (earlier := _format_chain(context, redact, seen)):
        lines += [*earlier, "", "During handling of the above exception, another exception occurred:", ""]
    if re.search(MALFORMED_URL, safe_str(error)):
        # The cause repeats the piece in general words, as in "invalid literal for int() with base 10: 'secret'".
        lines = list(map(_mask_quotation, lines))
    lines.append("Traceback (most recent call last):")
    for frame, line in traceback.walk_tb(error.__traceback__):
        if not frame.f_code.co_filename.startswith(LIBRARY_DIRECTORY):
            lines.append(f'  File "{frame.f_code.co_filename}", line {line}, in {frame.f_code.co_name}')
    lines.append(error_text(error, redact, unwraps=False))
    for member in error.exceptions if isinstance(error, BaseExceptionGroup) else ():
        lines += [f"  | {line}" for line in _format_chain(member, redact, seen)]
    return lines


def _mask_quotation(line: str) -> str:
    """Mask a line of a traceback from its first quotation mark on, unless it describes a frame."""
    if line.startswith("  File "):
        return line
    return re.sub(r"""(?s)["'].*""", "***", line)


def safe_str(value: object) -> str:
    """Return `str(value)`, or a placeholder if that raises."""
    try:
        return str.__str__(str(value))
    except Exception:  # noqa: BLE001 - an application's __str__ may raise anything
        return "<str() failed>"
