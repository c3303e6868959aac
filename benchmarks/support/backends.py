"""Run a measurement on LMDB and then on PostgreSQL."""

import secrets
import shutil
from collections.abc import Callable, Collection
from contextlib import ExitStack
from dataclasses import dataclass

from benchmarks.support import measure, servers
from tests.support.postgres import sql, with_schema


@dataclass(frozen=True)
class Backend:
    """The place for new journals: the PostgreSQL server at `url`, or `--disk` if there is no URL."""

    options: measure.Options
    url: str = ""

    @property
    def name(self) -> str:
        """The name in headings and for `--only`."""
        return "PostgreSQL" if self.url else "LMDB"

    def selects(self, case: str) -> bool:
        """Return whether `--only` matches a case on this backend, as in `LMDB burst`."""
        return self.options.selects(f"{self.name} {case}")

    def new_location(self, cleanup: ExitStack | None = None) -> str:
        """Create an empty directory or schema, which lasts until `cleanup` closes or else until the part ends."""
        name = f"run_{secrets.token_hex(4)}"
        if self.url:
            sql(self.url, f"CREATE SCHEMA {name}")
            if cleanup is not None:
                cleanup.callback(sql, self.url, f"DROP SCHEMA {name} CASCADE")
            return with_schema(self.url, name)
        directory = self.options.disk / name
        directory.mkdir()
        if cleanup is not None:
            cleanup.callback(shutil.rmtree, directory)
        return str(directory)


def on_each_backend(
    options: measure.Options, cases: Collection[str], print_tables: Callable[[measure.Options, Backend], None]
) -> None:
    """Print a heading and call `print_tables` for each backend on which `--only` selects any of the cases."""
    if any(options.selects(f"LMDB {case}") for case in cases):
        print(f"\n## LMDB\n\n{measure.flush_time(options.disk)}")
        print_tables(options, Backend(options))
    if any(options.selects(f"PostgreSQL {case}") for case in cases) and servers.has_postgres():
        with servers.primary(options.disk) as cluster, servers.distant(cluster, min(options.round_trips_ms)) as url:
            print(f"\n## PostgreSQL\n\n{measure.flush_time(options.disk)} {servers.round_trip_time(url)}")
            print_tables(options, Backend(options, url))


def vacuum(location: str) -> None:
    """Vacuum PostgreSQL after filling a store, so that autovacuum won't start during the measurement."""
    if location.startswith("postgresql:"):
        sql(location, "VACUUM ANALYZE")
