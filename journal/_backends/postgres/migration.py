"""Creates a schema, or raises the level of an existing one and replaces its older routines."""

from __future__ import annotations

from journal._backends.postgres import levels, schema
from journal._backends.postgres.client import Client, StatementError
from journal._backends.postgres.url import parse_url


def migrate(url: str) -> tuple[int, bool]:
    """Create or update a schema. Return the format that it had, or 0, and whether its routines were replaced."""
    client = Client(parse_url(url))
    try:
        header = schema.read_header(client)
        if header is None:
            schema.create_schema(client)
            levels.raise_level(client, schema.read_header(client))
            return 0, False
        schema.check_format(client, header)
        levels.raise_level(client, header)
        is_outdated = schema.has_old_routines(header)
        if is_outdated:
            schema.run_migration(client)
        return schema.format_of(header), is_outdated
    except StatementError as error:
        raise schema.migration_error(client, error) from None
    finally:
        client.disconnect()
