"""The names of tables in SQL.

This is no parser. It decides only which tables a reset is checked against, and never what is deleted.
"""

from __future__ import annotations

import re
from typing import Final

_IDENTIFIER: Final = r'"(?:[^"]|"")+"|`[^`]+`|\[[^]]+]|[^\W\d][\w$]*'
_NAME: Final = rf"(?:{_IDENTIFIER})(?:\.(?:{_IDENTIFIER}))?"
_TARGET: Final = rf"(?:ONLY\s+)?({_NAME})"
_COMMENT_OR_STRING: Final = re.compile(r"""("[^"]*")|--[^\n]*|/\*.*?\*/|'[^']*'""", re.DOTALL)
"""Its group matches a quoted name, in which the other patterns have no meaning."""
_DELETION: Final = re.compile(
    rf"\b(?:DELETE\s+FROM|TRUNCATE(?:\s+TABLE)?|DROP\s+TABLE(?:\s+IF\s+EXISTS)?)\s+({_TARGET}(?:\s*,\s*{_TARGET})*)",
    re.IGNORECASE,
)
_FILTERED_DELETION: Final = re.compile(rf"\bDELETE\s+FROM\s+{_TARGET}[^;]*\bWHERE\b", re.IGNORECASE)
_CASCADING_TRUNCATION: Final = re.compile(r"\bTRUNCATE\b[^;]*\bCASCADE\b", re.IGNORECASE)
_UPDATE: Final = re.compile(rf"\bUPDATE\s+{_TARGET}", re.IGNORECASE)


def deleted_from(statements: list[str]) -> list[str]:
    """Return the tables that follow DELETE FROM, TRUNCATE or DROP TABLE."""
    lists = [match[1] for match in _DELETION.finditer(_code(statements))]
    return re.findall(_TARGET, ",".join(lists), re.IGNORECASE)


def filtered(statements: list[str]) -> list[str]:
    """Return the tables that follow a DELETE FROM with a WHERE."""
    return _FILTERED_DELETION.findall(_code(statements))


def truncated_with_cascade(statements: list[str]) -> list[str]:
    """Return the tables that follow a TRUNCATE with CASCADE."""
    return deleted_from(_CASCADING_TRUNCATION.findall(_code(statements)))


def updated(statements: list[str]) -> list[str]:
    """Return the tables that follow UPDATE."""
    return _UPDATE.findall(_code(statements))


def quote(*parts: str | None) -> str:
    """Return a name for use in SQL. A part that is `None` is left out."""
    return ".".join('"' + part.replace('"', '""') + '"' for part in parts if part is not None)


def split(name: str) -> list[str]:
    """Return the schema, if the name has one, and the table. Both are without quotes."""
    return [_unquote(part) for part in re.findall(_IDENTIFIER, name)]


def _unquote(identifier: str) -> str:
    is_quoted = identifier.startswith(('"', "`", "["))
    return identifier[1:-1].replace('""', '"') if is_quoted else identifier


def _code(statements: list[str]) -> str:
    return ";".join(_COMMENT_OR_STRING.sub(lambda match: match[1] or " ", each) for each in statements)
