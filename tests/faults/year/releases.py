"""The service's releases, their tables, and the migration to each."""

from enum import IntEnum, auto

import sqlalchemy as sa
from alembic.autogenerate import produce_migrations
from alembic.migration import MigrationContext
from alembic.operations import Operations


class Release(IntEnum):
    FIRST = auto()
    BUGGY = auto()  # A reaction returns early for the plan "pro".
    REPAIRED = auto()  # Corrects that, and has a handler that redoes the work.
    PREPARING = auto()  # Adds a field, can read `PlanChanged`, and fills a second table.
    PLANS = auto()  # Appends `PlanChanged`, reacts to it, and queries the second table.
    TIDY = auto()  # Removes the first table.


def metadata_of(release: Release) -> sa.MetaData:
    metadata = sa.MetaData()

    def add_table(name: str, *more: sa.Column[str]) -> None:
        key = sa.Column("customer", sa.Text, primary_key=True)
        sa.Table(name, metadata, key, sa.Column("address", sa.Text), sa.Column("cents", sa.Integer), *more)

    if release < Release.TIDY:
        add_table("customers")
    if release >= Release.PREPARING:
        add_table("accounts", sa.Column("referrer", sa.Text))
    return metadata


def include_name(name: str | None, kind: str, _parents: object) -> bool:
    """Apply the guide's filter, because a checkout that is not installed lacks the plugin's entry point."""
    return kind != "table" or name not in {"journal_read_models", "journal_once", "vault_keys"}


def migrate(url: str, release: Release) -> None:
    """Let Alembic generate a migration, and run it."""
    with sa.create_engine(url, poolclass=sa.NullPool).begin() as db:
        context = MigrationContext.configure(db, opts={"include_name": include_name})
        upgrade = produce_migrations(context, metadata_of(release)).upgrade_ops
        assert upgrade is not None
        for operation in upgrade.ops:
            Operations(context).invoke(operation)
