"""Creates a schema, or replaces the older routines of an existing one."""

from __future__ import annotations

from journal._backends.postgres import schema
from journal._backends.postgres.client import Client, StatementError
from journal._backends.postgres.url import parse_url


def migrate(url: str) -> tuple[int, bool]:
    """Create or update a schema. Return the format that it had, or 0, and whether its routines were replaced."""
    client = Client(parse_url(url))
    try:
        header = schema.read_header(client)
        if header is None:
            schema.create_schema(client)
            return 0, False
        schema.check_format(client, header)
        is_outdated = schema.has_old_routines(header)
        if is_outdated:
            schema.run_migration(client)
        return schema.format_of(header), is_outdated
    except StatementError as error:
        raise schema.migration_error(client, error) from None
    finally:
        client.disconnect()
