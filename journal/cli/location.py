"""A journal's location, as an argument and in a suggested command."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Annotated, Any

import typer

from journal._base.codec.text import shell_text
from journal._base.support.imports import late_import
from journal._engine.runtime.paths import check_directory, is_postgres_url, requiring_postgres
from journal.cli.exits import fail, handle_errors


class _Url(str):
    """A URL that is formatted without its credentials."""

    __slots__ = ()

    def __str__(self) -> str:
        with requiring_postgres(), late_import():
            from journal._backends.postgres.url import parse_url  # noqa: PLC0415
        return parse_url(self).location


def location(text: str) -> Path | str:
    """Parse a directory or a PostgreSQL URL."""
    if is_postgres_url(text):
        return _Url(text[:])
    if url := re.match(r"[A-Za-z][\w+.-]+://", str(text)):
        fail(f"unsupported URL scheme {url[0]}. Pass a directory or a postgresql:// URL.")
    with handle_errors():
        check_directory(Path(text))
    return Path(text)


def shell_location(path: Path | str) -> str:
    """Return a location as a shell word for a suggested command. It connects in the same way, but has no secret."""
    if not isinstance(path, _Url):
        return shell_text(f"./{path}" if str(path).startswith("-") else str(path))
    if path == os.environ.get("JOURNAL_URL"):
        return '"$JOURNAL_URL"'
    with requiring_postgres(), late_import():
        from journal._backends.postgres.url import parse_url  # noqa: PLC0415
    return shell_text(parse_url(path).without_secrets())


def location_argument(metavar: str, description: str) -> Any:
    """Declare an argument that takes a directory or a URL. Annotate it as `Any`, because Typer rejects unions."""
    return typer.Argument(metavar=metavar, help=description, show_default=False, parser=location)


JournalPath = Annotated[Any, location_argument("PATH", "The journal's directory or PostgreSQL URL.")]
