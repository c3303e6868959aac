"""Opening a PostgreSQL journal. Each mistake gives a clear error without the password, and writes nothing."""

import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._ops.locations import init
from journal.errors import JournalClosedError, JournalUnavailableError, UnsupportedFormatError
from tests.support.cli import advised_command, run
from tests.support.journals import accept
from tests.support.postgres import Cluster, connect, free_port, sql, with_schema
from tests.support.threads import wait_until

pytestmark = pytest.mark.postgres

PASSWORD = "hunter2"


def assert_rejected(url: str, kind: type[Exception], message: str, **options: Any) -> None:
    with pytest.raises(kind, match=message) as caught:
        journal.open(url, **options)
    assert PASSWORD not in "".join(traceback.format_exception(caught.value)) + repr(caught.value.args)


def has_schema(url: str) -> bool:
    return sql(url, "SELECT current_schema()") != [(None,)]


@pytest.mark.parametrize(
    "rest",
    ["u:x@{}@h/d", "u:{}/x@h/d", "u:1?{}@h/d", "u:{}%zz@h/d", "u:{}", "u:{}@[h/d", "u:{}@h/d?no=1", "h?password=a&{}"],
)
def test_malformed_url_is_rejected(rest: str) -> None:
    assert_rejected("postgresql://" + rest.format(PASSWORD), ValueError, "percent-encode")


@pytest.mark.parametrize(
    "query, message",
    [
        ("?schema=a%22;%20--", "schema must be"),
        ("?schema=", "schema must be"),
        ("?failover=yes", "detect, lossless, unchecked"),
        ("?fsync=off", "required, unchecked"),
        ("?schema=a&schema=b", "only one"),
    ],
)
def test_invalid_option_is_rejected(query: str, message: str) -> None:
    assert_rejected(f"postgresql://u:{PASSWORD}@h/d{query}", ValueError, message)


@pytest.mark.parametrize(
    "query", ["host=localhost&host=127.0.0.1", "hostaddr=127.0.0.1&hostaddr=::1", "port={port}&port=0{port}"]
)
def test_repeated_server_is_rejected_with_the_form_that_lists_several(query: str) -> None:
    port = free_port()
    url = f"postgresql://u:{PASSWORD}@127.0.0.1:{port}/d?{query.format(port=port)}"

    assert_rejected(url, ValueError, "separate them with commas")


def test_servers_with_commas_are_tried_in_turn(postgres_url: str) -> None:
    with connect(postgres_url) as connection:
        host, port = connection.info.host, connection.info.port

    with journal.open(f"{postgres_url}&host=127.0.0.1,{host}&port={free_port()},{port}", create=True) as j:
        assert j.append("s", 1, op_id="1").sequence == 1


def test_url_with_a_line_break_is_rejected() -> None:
    assert_rejected(f"postgresql://u:{PASSWORD}@127.0.0.1:{free_port()}/d\r", ValueError, "line break")


def test_connect_needs_a_url(tmp_path: Path) -> None:
    assert_rejected(str(tmp_path), ValueError, "needs a postgresql://", create=True, connect=list)
    assert list(tmp_path.iterdir()) == []


def test_unreachable_server_is_named() -> None:
    server = f"127.0.0.1:{free_port()}/d"
    assert_rejected(f"postgresql+psycopg://u:{PASSWORD}@{server}", JournalUnavailableError, server)


@pytest.mark.slow
def test_missing_extra_is_named() -> None:
    code = "import sys; sys.modules['psycopg'] = None; import journal; journal.open(sys.argv[1])"
    command = [sys.executable, "-c", code, f"postgresql://u:{PASSWORD}@h/d"]

    output = subprocess.run(command, capture_output=True, text=True, check=False).stderr

    assert output.endswith("Install effect-journal with its [postgres] extra.\n")
    assert PASSWORD not in output


@pytest.mark.parametrize("options", [{}, {"readonly": True}])
def test_missing_journal_is_not_created(postgres_url: str, options: Any) -> None:
    assert_rejected(postgres_url, FileNotFoundError, "does not contain a journal", **options)
    assert not has_schema(postgres_url)


def test_missing_database_is_reported(postgres_url: str) -> None:
    assert_rejected(postgres_url + "&dbname=absent", FileNotFoundError, "database does not exist")


def test_schema_with_other_tables_is_rejected(postgres_url: str) -> None:
    sql(postgres_url, f"CREATE SCHEMA {postgres_url.rpartition('=')[2]} CREATE TABLE orders ()")

    assert_rejected(postgres_url, UnsupportedFormatError, "its own schema", create=True)
    assert sql(postgres_url, "SELECT to_regclass('log')") == [(None,)]


@pytest.mark.slow
def test_newer_schema_is_rejected_once_it_drops_this_version(postgres_url: str) -> None:
    journal.open(postgres_url, create=True).close()
    sql(postgres_url, "UPDATE header SET schema_version = schema_version + 1")

    with journal.open(postgres_url) as j:
        sql(postgres_url, "UPDATE header SET schema_version = 1000, oldest_client = 999")
        assert_rejected(postgres_url, UnsupportedFormatError, "found schema version 1000")
        with pytest.raises(JournalClosedError, match="newer release"):
            j.append("s", 1, op_id="1")

    assert sql(postgres_url, "SELECT count(*), (SELECT count(*) FROM log) FROM owners") == [(2, 0)]


@pytest.mark.slow
def test_roles_need_a_password_and_privileges(new_cluster: Callable[..., Cluster]) -> None:
    admin = new_cluster().url
    url = admin.replace("postgres@", f"service:{PASSWORD}@")
    sql(admin, f"CREATE ROLE service LOGIN PASSWORD '{PASSWORD}'")

    assert_rejected(url.replace(PASSWORD, PASSWORD + "3"), PermissionError, "password authentication failed")
    assert_rejected(url, PermissionError, "journal init", create=True)
    assert not has_schema(admin)

    init(admin)
    assert_rejected(url, PermissionError, "grant_access", readonly=True)
    sql(admin, "CALL grant_access('service', 'reader')")
    journal.open(url, readonly=True).close()
    assert_rejected(url, PermissionError, "grant_access")
    assert sql(url, "SELECT * FROM owners") == []

    sql(admin, "CALL grant_access('service', 'writer')")
    with journal.open(url) as j:
        accept(j, "k")
        j.store.vacuum()
        assert (list(j.store.verify()), j.store.stats().effects) == ([], 1)
        assert PASSWORD not in repr(j)
    for statement in ("DELETE FROM log", "BEGIN; LOCK writer_lock"):
        with pytest.raises(Exception, match="permission denied"):
            sql(url, statement)

    sql(admin, "CREATE SCHEMA own AUTHORIZATION service; REVOKE ALL ON FUNCTION pg_control_system FROM PUBLIC")
    own = with_schema(url, "own")
    assert_rejected(own, PermissionError, "add failover=unchecked to the URL", create=True)
    with journal.open(f"{own}&failover=unchecked", create=True) as j:
        accept(j, "k")


@pytest.mark.slow
@pytest.mark.parametrize("code", ["object_not_in_prerequisite_state", "feature_not_supported"])
def test_server_that_refuses_the_wal_functions_is_rejected_at_once(new_cluster, code) -> None:
    """Amazon Aurora does that unless its `wal_level` is logical."""
    url = new_cluster().url
    sql(
        url,
        f"""ALTER FUNCTION pg_current_wal_lsn RENAME TO original_wal_lsn;
        CREATE SEQUENCE public.refusals;
        CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS $$ BEGIN
            PERFORM nextval('public.refusals');
            RAISE 'wal_level must be set to logical' USING ERRCODE = '{code}';
        END $$""",
    )

    assert_rejected(url, JournalUnavailableError, "failover=unchecked to the URL", create=True)
    assert sql(url, "SELECT last_value FROM public.refusals") == [(1,)]

    unchecked = f"{url}?failover=unchecked"
    with journal.open(unchecked, create=True) as j:
        accept(j, "k")
    assert_rejected(url, JournalUnavailableError, "failover=unchecked to the URL")
    assert run("status", unchecked).exit_code == 0
    assert run("store", "restore", "--mark", unchecked).exit_code == 0


@pytest.mark.slow
def test_server_without_fsync_is_rejected_unless_that_is_unchecked(
    new_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    url = new_cluster(fsync="off").url.replace("@", f":{PASSWORD}@")

    assert_rejected(url, JournalUnavailableError, "Set fsync=on, or add fsync=unchecked", create=True)
    assert not has_schema(url)

    with journal.open(f"{url}?fsync=unchecked", create=True) as j:
        accept(j, "k")
        j.store.backup(tmp_path / "backup")
    assert_rejected(url, JournalUnavailableError, "fsync=off")

    restored = f"{url}?schema=restored&fsync=unchecked"
    journal.restore(tmp_path / "backup", restored)
    with journal.open(restored) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        assert [record.key for record in j.effects()] == ["k"]


@pytest.mark.slow
def test_open_journal_stops_writing_if_fsync_is_turned_off(new_cluster: Callable[..., Cluster]) -> None:
    url = new_cluster().url
    with (
        journal.open(url, create=True, wait_timeout=0) as j,
        journal.open(f"{url}?schema=other&fsync=unchecked", create=True) as unchecked,
    ):
        sql(url, "ALTER SYSTEM SET fsync = off")
        sql(url, "SELECT pg_reload_conf()")
        wait_until(lambda: sql(url, "SHOW fsync") == [("off",)])

        accept(unchecked, "k")
        with pytest.raises(JournalUnavailableError):
            accept(j, "k")


@pytest.mark.slow
def test_standby_is_read_only_until_promoted_and_then_restored(new_cluster: Callable[..., Cluster]) -> None:
    primary = new_cluster()
    for schema in ("journal", "other"):
        with journal.open(with_schema(primary.url, schema), create=True) as j:
            accept(j, "k")
    standby = new_cluster(standby_of=primary)

    assert_rejected(standby.url.replace("@", f":{PASSWORD}@"), JournalUnavailableError, "standby. Use the primary")
    with journal.open(standby.url, readonly=True) as j:
        assert j.head() == 2

    standby.promote()
    with journal.open(standby.url) as j, journal.open(standby.url + "?schema=other&failover=lossless") as lossless:
        assert j.admin.restored() is not None
        assert lossless.admin.restored() is None


@pytest.mark.slow
def test_simultaneous_first_opens_create_one_journal(postgres_url: str) -> None:
    def open_one(_: int) -> tuple[str, object]:
        with journal.open(postgres_url, create=True) as j:
            return j.journal_id, j.admin.restored()

    with ThreadPoolExecutor(4) as pool:
        ((_, restored),) = set(pool.map(open_one, range(4)))

    assert restored is None


@pytest.mark.slow
def test_init_script_creates_a_journal_once(postgres_url: str) -> None:
    from psycopg.errors import DuplicateTable

    script = run("init", "--sql", postgres_url).stdout
    assert not has_schema(postgres_url)

    sql(postgres_url, script)
    with journal.open(postgres_url) as j:
        j.append("orders", "book", op_id="1")
    with pytest.raises(DuplicateTable, match="already contains a journal") as caught:
        sql(postgres_url, script)

    sql(postgres_url, run(*advised_command(caught.value, postgres_url)).stdout)
    with journal.open(postgres_url) as j:
        assert [event.data for event in j.read()] == ["book"]


@pytest.mark.slow
def test_migration_script_does_not_create_a_journal(postgres_url: str) -> None:
    from psycopg.errors import UndefinedTable

    with pytest.raises(UndefinedTable, match="does not contain a journal") as caught:
        sql(postgres_url, run("store", "migrate", "--sql", postgres_url).stdout)
    assert not has_schema(postgres_url)

    sql(postgres_url, run(*advised_command(caught.value, postgres_url)).stdout)
    with journal.open(postgres_url) as j:
        assert j.head() == 0


@pytest.mark.slow
def test_init_uses_an_empty_schema_but_not_one_with_other_tables(postgres_url: str) -> None:
    sql(postgres_url, f"CREATE SCHEMA {postgres_url.rpartition('=')[2]} CREATE TABLE orders ()")

    assert "its own schema" in run("init", postgres_url).output
    assert sql(postgres_url, "SELECT to_regclass('log')") == [(None,)]

    sql(postgres_url, "DROP TABLE orders")
    assert run("init", postgres_url).exit_code == 0
    journal.open(postgres_url).close()


@pytest.mark.slow
def test_script_does_not_change_an_existing_journal(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        j.append("orders", "book", op_id="1")
    script = run("store", "migrate", postgres_url, "--sql").stdout

    sql(postgres_url, script)

    with journal.open(postgres_url) as j:
        assert [event.data for event in j.read()] == ["book"]


@pytest.mark.slow
def test_connection_factory_is_used_again_after_a_disconnect(postgres_url: str) -> None:
    backends = []

    def factory() -> Any:
        connection = connect(postgres_url)
        backends.append(connection.info.backend_pid)
        return connection

    with journal.open(with_schema("postgresql://", postgres_url.rpartition("=")[2]), create=True, connect=factory) as j:
        sql(postgres_url, "SELECT pg_terminate_backend(pid, 10000) FROM unnest(%s::integer[]) AS pid", backends)
        assert j.append("s", 1, op_id="1").position == 1


@pytest.mark.slow
def test_times_come_from_the_server_unless_a_clock_is_given(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True, clock=lambda: 7) as j:
        j.append("s", 1, op_id="1")
    tomorrow = time.time_ns() + 86_400 * 10**9
    sql(postgres_url, f"CREATE OR REPLACE FUNCTION clock() RETURNS bigint RETURN {tomorrow}")

    with journal.open(postgres_url) as j:
        j.append("s", 2, op_id="2")
        assert [committed.at_ns for committed in j.read()] == [7, pytest.approx(tomorrow, abs=3_600e9)]


def test_creation_is_logged_once_without_the_password(postgres_url: str, caplog: pytest.LogCaptureFixture) -> None:
    with journal.open(f"{postgres_url}&sslpassword={PASSWORD}", create=True) as j:
        journal.open(postgres_url).close()

        (record,) = caplog.records
        assert vars(record)["location"] == j.path
        assert PASSWORD not in repr(vars(record))
