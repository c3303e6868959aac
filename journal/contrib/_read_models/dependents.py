"""Keeps a reset from damaging the tables that it doesn't list.

A *dependent* is a table that has a foreign key to a listed table, or that inherits from one in PostgreSQL. We can't
tell who has filled it. If it's the read model, leaving its rows would duplicate them, and if it's anyone else, deleting
them would lose them. So the application has to decide, by listing the table or by removing the tie.

The ties come from the database's catalog, because an ORM only knows those that one application has declared.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, Final

import msgspec

from journal._engine.consumers.progress.failures import StuckError
from journal.contrib._read_models import names
from journal.contrib._read_models.names import quote, split

Execute = Callable[..., Awaitable[Any]]
"""Runs a statement with parameters of the form `:name` in the reset's transaction, and returns its rows."""

_ALL_ROWS: Final = "1 = 1"
_POSTGRES_NAME: Final = """
SELECT quote_ident(nspname) || '.' || quote_ident(relname)
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE pg_class.oid = to_regclass(:name)
"""
# `emptied` is the table and its partitions. PostgreSQL copies a foreign key to the partitions at both of its ends, and
# the copies have a `conparentid`. A dependent that we can't read matters only if a DELETE would change it.
_POSTGRES_DEPENDENTS: Final = """
WITH emptied AS (
    SELECT to_regclass(:name) AS oid UNION SELECT relid FROM pg_partition_tree(to_regclass(:name))
), ties AS (
    SELECT conrelid AS oid, conparentid <> 0 AS is_partial, confdeltype NOT IN ('a', 'r') AS cascades, (
        SELECT string_agg(quote_ident(attname) || ' IS NOT NULL', ' AND ')
        FROM pg_attribute WHERE attrelid = conrelid AND attnum = ANY(conkey)
    ) AS condition
    FROM pg_constraint AS own
    WHERE contype = 'f' AND confrelid IN (SELECT oid FROM emptied) AND NOT EXISTS (
        SELECT FROM pg_constraint AS original WHERE original.oid = own.conparentid AND original.conrelid <> own.conrelid
    )
    UNION
    SELECT inhrelid, false, true, 'true'
    FROM pg_inherits WHERE inhparent = to_regclass(:name) AND inhrelid NOT IN (SELECT oid FROM emptied)
)
SELECT quote_ident(nspname) || '.' || quote_ident(relname), condition, is_partial, is_readable
FROM ties JOIN pg_class USING (oid) JOIN pg_namespace ON pg_namespace.oid = relnamespace, LATERAL (
    SELECT has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(ties.oid, 'SELECT')
        AND NOT row_security_active(ties.oid) AS is_readable
) AS access
WHERE ties.oid NOT IN (SELECT oid FROM emptied) AND (is_readable OR cascades)
"""
_SQLITE_SCHEMAS: Final = "SELECT name FROM pragma_database_list ORDER BY seq"
_SQLITE_NAME: Final = "SELECT name FROM {}.sqlite_master WHERE type = 'table' AND name = :name COLLATE NOCASE"
_SQLITE_DEPENDENTS: Final = """
SELECT child.name, group_concat('"' || replace(tie."from", '"', '""') || '" IS NOT NULL', ' AND ')
FROM {}.sqlite_master AS child, pragma_foreign_key_list(child.name, :schema) AS tie
WHERE child.type = 'table' AND tie."table" = :name COLLATE NOCASE
GROUP BY child.name, tie.id
"""


class _Dependent(msgspec.Struct, frozen=True):
    """A table that is tied to `parent`.

    Attributes:
        condition: Selects the rows that are tied.
        is_partial: Whether those rows may refer to other partitions than `parent`.
        is_readable: Whether the connection sees all rows.
    """

    parent: str
    name: str
    condition: str
    is_partial: bool = False
    is_readable: bool = True


@contextlib.asynccontextmanager
async def protecting(
    tables: list[str], statements: list[str], vendor: str, execute: Execute
) -> AsyncIterator[Callable[[str], Awaitable[None]]]:
    """Surround a reset. Raise `StuckError`, which must roll it back, if it affects rows that it doesn't list.

    `tables` are those that the library empties, as they are written in SQL. The caller must run each of the
    `statements` with the function that this yields.
    """
    catalog = _PostgresCatalog(execute) if vendor == "postgresql" else _SqliteCatalog(execute)
    emptied = await _find_all(catalog, tables)
    parents = emptied | await _find_all(catalog, names.deleted_from(statements))
    shared = await _find_all(catalog, names.filtered(statements)) - emptied  # Only some of their rows are listed.
    updated = await _find_all(catalog, names.updated(statements))
    await _check_truncation(catalog, names.truncated_with_cascade(statements), parents - shared)

    counts: dict[_Dependent, int] = {}
    for dependent in await _dependents_of(catalog, parents, excluding=parents - shared):
        is_shared = dependent.name in shared
        if is_shared and not dependent.is_readable:  # Row security may be what keeps its owners apart.
            continue
        await _lock_readable(catalog, dependent)
        is_updated = dependent.name in updated
        # A statement may untie the rows of a table that it updates, but none of those rows may disappear.
        watched = msgspec.structs.replace(dependent, condition=_ALL_ROWS) if is_updated else dependent
        counts[watched] = await _count(catalog, watched)
        loses_all_parents = dependent.parent in emptied and not dependent.is_partial
        if counts[watched] and loses_all_parents and not is_updated and not is_shared:
            raise _refusal(dependent)

    async def check_counts(dependents: Iterable[_Dependent]) -> None:
        for dependent in dependents:
            if counts[dependent] and await _count(catalog, dependent) < counts[dependent]:
                raise _shared_refusal(dependent) if dependent.name in shared else _refusal(dependent)

    async def run(statement: str) -> None:
        # A shared table may lose rows only through its own statement.
        targets = await _find_all(catalog, names.deleted_from([statement]))
        may_shrink = [dependent for dependent in counts if dependent.name in targets]
        await check_counts(may_shrink)
        await execute(statement)
        for dependent in may_shrink:
            counts[dependent] = await _count(catalog, dependent)

    yield run

    # Only now do we know what the statements do. For example, a WHERE may have spared all rows that are referred to.
    await check_counts(counts)


async def _check_truncation(catalog: _Catalog, truncated: list[str], listed: set[str]) -> None:
    """Raise if TRUNCATE with CASCADE would delete unlisted rows.

    It empties every table that a chain of foreign keys leads to, even if none of its rows refers to anything.
    """
    parents = await _find_all(catalog, truncated)
    reached = set(parents)
    while dependents := await _dependents_of(catalog, parents, excluding=reached):
        for dependent in dependents:
            if dependent.name in listed:
                continue
            await _lock_readable(catalog, dependent)
            if await _count(catalog, msgspec.structs.replace(dependent, condition=_ALL_ROWS)):
                raise _refusal(dependent)
        parents = {dependent.name for dependent in dependents}
        reached |= parents


async def _lock_readable(catalog: _Catalog, dependent: _Dependent) -> None:
    """Prepare to count a dependent's rows, or raise if we can't."""
    if not dependent.is_readable:
        raise _refusal(dependent, "may have rows, which this connection can't read,")
    await catalog.lock(dependent.parent)


async def _find_all(catalog: _Catalog, tables: Iterable[str]) -> set[str]:
    found = [await catalog.find(name) for name in tables]
    return set(filter(None, found))


async def _dependents_of(catalog: _Catalog, parents: set[str], *, excluding: set[str]) -> list[_Dependent]:
    dependents = []
    for parent in sorted(parents):
        dependents += await catalog.dependents(parent)
    return [each for each in dependents if each.name not in excluding and each.name != each.parent]


async def _count(catalog: _Catalog, dependent: _Dependent) -> int:
    if await catalog.find(dependent.name) is None:  # DROP TABLE with CASCADE also drops the tables that inherit.
        return 0
    ((count,),) = await catalog.execute(f"SELECT count(*) FROM {dependent.name} WHERE {dependent.condition}")  # noqa: S608 - quoted names
    return int(count)


def _refusal(dependent: _Dependent, problem: str = "has rows") -> StuckError:
    return StuckError(
        f"table {dependent.name} is not in reset, but {problem} that depend on {dependent.parent}. Nothing was "
        "deleted. If this read model fills that table, add it to reset. Otherwise drop its foreign key or inheritance."
    )


def _shared_refusal(dependent: _Dependent) -> StuckError:
    return StuckError(
        f"reset lists only some rows of table {dependent.name}, but deleting from {dependent.parent} would cascade to "
        "it. Nothing was deleted. Put its DELETE first in reset. If other rows still depend on that table, drop the "
        "foreign key."
    )


class _PostgresCatalog:
    def __init__(self, execute: Execute) -> None:
        self.execute = execute

    async def find(self, name: str) -> str | None:
        """Return the one qualified spelling of a table's name, or `None` if there is no such table."""
        rows = await self.execute(_POSTGRES_NAME, name=name)
        return rows[0][0] if rows else None

    async def dependents(self, table: str) -> list[_Dependent]:
        return [_Dependent(table, *row) for row in await self.execute(_POSTGRES_DEPENDENTS, name=table)]

    async def lock(self, table: str) -> None:
        # Another transaction could add a dependent row after we have counted, and the reset would cascade
        # to it unnoticed. This lock blocks the check of that row's foreign key, but not a plain SELECT.
        await self.execute(f"LOCK TABLE {table} IN EXCLUSIVE MODE")


class _SqliteCatalog:
    """Has the same methods as `_PostgresCatalog`."""

    def __init__(self, execute: Execute) -> None:
        self.execute = execute

    async def find(self, name: str) -> str | None:
        *qualifier, table = split(name)
        for (schema,) in await self.execute(_SQLITE_SCHEMAS):
            if qualifier and qualifier[0].lower() != schema.lower():
                continue
            if rows := await self.execute(_SQLITE_NAME.format(quote(schema)), name=table):
                return quote(schema, rows[0][0])
        return None

    async def dependents(self, table: str) -> list[_Dependent]:
        schema, name = split(table)
        rows = await self.execute(_SQLITE_DEPENDENTS.format(quote(schema)), schema=schema, name=name)
        return [_Dependent(table, quote(schema, child), condition) for child, condition in rows]

    async def lock(self, table: str) -> None:
        """Do nothing, because the transaction already has the database's write lock."""


_Catalog = _PostgresCatalog | _SqliteCatalog
