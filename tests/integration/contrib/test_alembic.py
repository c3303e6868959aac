"""Alembic's autogenerate with the built wheel.

The library itself creates its tables here, so these tests fail if the plugin's names no longer match them.
"""

import ast
import contextlib
import os
import subprocess
import sys
import zipfile
from collections.abc import Callable
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic import command
from alembic.config import Config

import journal
from journal.contrib import sql
from journal.contrib.vault import Vault
from tests.conftest import ROOT
from tests.support import postgres
from tests.support.vaults import DATABASES, NEW_KEY

ENV = """
from logging.config import fileConfig

import sqlalchemy as sa
from alembic import context

if context.config.cmd_opts:  # Leave the logging of the test's own process alone.
    fileConfig(context.config.config_file_name)

metadata = sa.MetaData()
sa.Table("orders", metadata, sa.Column("customer", sa.Integer, index=True))

with sa.create_engine({url!r}, poolclass=sa.NullPool).connect() as connection:
    context.configure(connection, target_metadata=metadata, {options})
    with context.begin_transaction():
        context.run_migrations()
"""
CREATED = {"orders", "ix_orders_customer"}
"""The table and the index that `ENV` declares."""


class Project:
    """The result of `alembic init`, and its database."""

    def __init__(self, directory: Path, site_packages: Path, url: str) -> None:
        self.directory = directory
        self.site_packages = site_packages
        self.url = url
        self.engine = sa.create_engine(url.replace("postgresql:", "postgresql+psycopg:"), poolclass=sa.NullPool)
        with contextlib.chdir(directory):
            command.init(Config("alembic.ini"), "migrations")

    def execute(self, *statements: str) -> None:
        with self.engine.begin() as db:
            for statement in statements:
                db.exec_driver_sql(statement)

    def create_journal(self, schema: str) -> None:
        journal.open(postgres.with_schema(self.url, schema), create=True).close()

    def create_library_tables(self) -> None:
        Vault(self.engine, [NEW_KEY]).install()
        with self.engine.connect() as db:
            sql.install(db)
        with journal.open(":memory:") as j:
            sql.ReadModel("sales", self.engine.connect, lambda db, event: None, reset=["SELECT 1"]).rebuild(j)
        assert {"journal_once", "journal_projections", "vault_keys"} <= self.relations()

    def relations(self) -> set[str]:
        """Return the names of the tables and indexes. Those outside the default schema are qualified."""
        inspector = sa.inspect(self.engine)
        names = set()
        for schema in set(inspector.get_schema_names()) - {"information_schema"}:
            prefix = "" if schema == inspector.default_schema_name else f"{schema}."
            for table in inspector.get_table_names(schema):
                names.add(f"{prefix}{table}")
                names.update(f"{prefix}{index['name']}" for index in inspector.get_indexes(table, schema))
        return names - {"alembic_version"}

    def migrate(self, options: str = "", *, definitions: str = "") -> str:
        """Generate a migration and apply it. Return the log of the first step."""
        env = ENV.format(url=str(self.engine.url), options=options)
        (self.directory / "migrations/env.py").write_text(definitions + env)
        done = run_python(self.site_packages, self.directory, "-m", "alembic", "revision", "--autogenerate")
        command.upgrade(Config(self.directory / "alembic.ini"), "head")
        return done.stderr

    def downgrade(self) -> None:
        command.downgrade(Config(self.directory / "alembic.ini"), "base")


def run_python(site_packages: Path, directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"PYTHONPATH": str(site_packages)}
    done = subprocess.run(
        [sys.executable, *arguments], cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.fixture(scope="module")
def site_packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide the unpacked wheel. An editable installation has a copy of the plugin, which may be out of date."""
    folder = tmp_path_factory.mktemp("site-packages")
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(folder)]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
    (path,) = folder.glob("*.whl")
    with zipfile.ZipFile(path) as wheel:
        wheel.extractall(folder)
    return folder


@pytest.fixture
def postgres_project(tmp_path: Path, site_packages: Path, new_cluster: Callable[..., postgres.Cluster]) -> Project:
    # On the shared server, `include_schemas` would find the schemas of other tests.
    return Project(tmp_path, site_packages, new_cluster().url)


@pytest.fixture(params=DATABASES)
def project(request: pytest.FixtureRequest, tmp_path: Path, site_packages: Path) -> object:
    if request.param == "sqlite":
        return Project(tmp_path, site_packages, f"sqlite:///{tmp_path / 'shop.db'}")
    return request.getfixturevalue("postgres_project")


@pytest.mark.parametrize("options", ["", "render_as_batch=True"], ids=["plain", "batch"])
def test_migration_changes_only_the_tables_of_the_application(project: Project, options: str) -> None:
    project.create_library_tables()
    project.execute(
        "CREATE INDEX once_by_age ON journal_once (created_ns)",
        "ALTER TABLE journal_once ADD COLUMN note TEXT",
        "CREATE TABLE carts (customer INTEGER)",
        "CREATE INDEX carts_by_customer ON carts (customer)",
    )
    before = project.relations()

    project.migrate(options)

    assert project.relations() == (before - {"carts", "carts_by_customer"}) | CREATED
    project.downgrade()
    assert project.relations() == before


@pytest.mark.parametrize("project", ["sqlite"], indirect=True)
def test_tables_that_only_share_a_name_are_dropped(project: Project) -> None:
    for name in ("journal_once", "journal_projections", "vault_keys", "log", "receipts"):
        project.execute(f"CREATE TABLE {name} (id INTEGER, name TEXT, subject TEXT)")

    project.migrate()

    assert project.relations() == CREATED


def test_include_schemas_keeps_journals_and_drops_their_namesakes(postgres_project: Project) -> None:
    project = postgres_project
    project.create_journal("journal")
    project.create_journal("billing")
    project.create_library_tables()
    project.execute("CREATE SCHEMA secrets", "ALTER TABLE vault_keys SET SCHEMA secrets")
    kept = project.relations()
    for name in ("log", "vault_keys", "journal.notes"):
        project.execute(f"CREATE TABLE {name} (id INTEGER)")

    log = project.migrate("include_schemas=True")

    assert "journal.log_by_stream" in kept
    assert project.relations() == kept | CREATED
    assert "Keeping table 'secrets.vault_keys', which belongs to effect-journal" in log


@pytest.mark.parametrize("options", ["", "include_name=lambda name, *_: name != 'log'"], ids=["plain", "log-hidden"])
def test_journal_in_the_default_schema_is_kept(postgres_project: Project, options: str) -> None:
    project = postgres_project
    project.create_journal("public")
    kept = project.relations()
    project.execute("CREATE TABLE carts (customer INTEGER)")

    project.migrate(options)

    assert project.relations() == kept | CREATED


def test_filter_of_the_guide_keeps_the_tables_without_the_plugin(postgres_project: Project) -> None:
    project = postgres_project
    project.create_journal("journal")
    project.create_library_tables()
    kept = project.relations()
    example = ast.parse((ROOT / "docs/examples/tickets/migrations/env.py").read_text())
    functions = {node.name: node for node in example.body if isinstance(node, ast.FunctionDef)}
    plugins = ["alembic.autogenerate.*", "~alembic.autogenerate.effect_journal"]

    project.migrate(
        f"include_schemas=True, include_name=include_name, autogenerate_plugins={plugins}",
        definitions=ast.unparse(functions["include_name"]),
    )

    assert project.relations() == kept | CREATED


def test_alembic_loads_the_plugin_without_the_library_or_a_warning(site_packages: Path, tmp_path: Path) -> None:
    program = "import sys, alembic; print(*sys.modules)"

    modules = run_python(site_packages, tmp_path, "-W", "error", "-c", program).stdout.split()

    assert "_effect_journal_alembic" in modules
    assert "journal" not in modules


def test_entry_point_is_iterable_as_alembic_1_18_requires(site_packages: Path, tmp_path: Path) -> None:
    program = "from _effect_journal_alembic import plugin; assert list(plugin) == [plugin]"

    run_python(site_packages, tmp_path, "-c", program)
