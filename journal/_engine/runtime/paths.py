"""The two kinds of path that name a journal: a directory, and a PostgreSQL URL."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from typing import Any, TypeGuard


def is_postgres_url(path: object) -> TypeGuard[str]:
    """Return whether a location names a PostgreSQL journal. SQLAlchemy's driver suffix is allowed."""
    return isinstance(path, str) and re.match(r"postgres(ql)?(\+\w+)?://", path) is not None


@contextlib.contextmanager
def requiring_postgres() -> Iterator[None]:
    """Name the extra to install if the block fails to import a module of the PostgreSQL store."""
    try:
        yield
    except ImportError as error:
        raise ImportError(
            "a PostgreSQL journal needs psycopg. Install effect-journal with its [postgres] extra."
        ) from error


def check_directory(path: Any, name: str = "path") -> str:
    """Return a directory's absolute path. Reject anything that looks like a mistyped URL."""
    if not isinstance(path, str | bytes | os.PathLike):
        raise TypeError(f"{name} must be a str or an os.PathLike, not {type(path).__name__}")
    text = os.fsdecode(path)
    if url := re.match(r"([A-Za-z][\w+.-]+):[/\\]", text):  # The rest may hold a password.
        raise ValueError(f"{name} must be a directory, not a {url[1]}:// URL")
    if re.search(r"postgres(ql)?(\+\w+)?:/|^\W*(host|hostaddr|port|dbname|user|password|service|sslmode) *=", text):
        raise ValueError(
            f"{name} looks like a connection string. Pass a directory, "
            "or a URL that starts with postgresql:// and has no quotes or spaces around it."
        )
    if re.match(r"(postgres[^/]*/+)?[\w.-]{2,}:.*@[^/]+/", text):  # as in user:password@host/database
        raise ValueError(
            f"{name} looks like a URL without a valid scheme. Start it with postgresql://. "
            "If it is a directory, pass its absolute path."
        )
    if not text or re.search("[\x00\ud800-\udfff]", text):
        raise ValueError(f"{name} must be non-empty UTF-8 without null characters, not {path!r}")
    if "\r" in text or text != text.strip():
        raise ValueError(
            f"{name} {text!r} has a carriage return, or starts or ends with whitespace. Remove that character, and "
            "check the file that the path came from. If the directory really has this name, rename it."
        )
    return os.path.abspath(os.path.expanduser(text))  # noqa: PTH111 - Path would raise for an unknown user
