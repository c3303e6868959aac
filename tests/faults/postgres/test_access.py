"""First opens, minimal roles, and passwords in output."""

import contextlib
import itertools
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.integration.docs.pages import ROOT, read_blocks
from tests.support import postgres
from tests.support.cli import fill, run
from tests.support.outbox import call_function
from tests.support.postgres import Cluster, connect, sql, with_schema
from tests.support.postgres_modules import import_postgres
from tests.support.releases import FIRST_STABLE, RC7, Fixture

pytestmark = pytest.mark.postgres


@dataclass
class Registered:
    name: str


def test_16_simultaneous_first_opens_share_one_journal(postgres_url: str) -> None:
    def append(number: int) -> int:
        barrier.wait()
        with journal.open(postgres_url, create=True) as j:
            assert j.admin.restored() is None
            return j.append("s", number, op_id=str(number)).sequence

    barrier = threading.Barrier(16)
    with ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(append, range(16))) == list(range(1, 17))


def test_each_role_can_do_only_its_own_work(new_cluster: Any, tmp_path: Path) -> None:
    from psycopg.errors import InsufficientPrivilege

    admin, roles = new_cluster().url, ("owner", "writer", "enqueuer", "reader")
    owner, writer, enqueuer, reader = (admin.replace("postgres@", f"{role}:secret@") for role in roles)
    sql(
        admin,
        "".join(f"CREATE ROLE {role} LOGIN PASSWORD 'secret';" for role in roles)
        + "CREATE SCHEMA journal AUTHORIZATION owner",
    )
    assert run("init", owner).exit_code == 0
    for role in roles[1:]:
        sql(owner, f"CALL grant_access('{role}', '{role}')")
    journal.open(tmp_path / "old", create=True).close()
    assert "owns the schema" in run("store", "move", tmp_path / "old", writer).output
    assert run("store", "move", tmp_path / "old", owner).exit_code == 0

    with journal.open(reader, readonly=True) as j:
        for url in (enqueuer, writer):
            with connect(url) as connection:
                j.enqueue(connection, "s", 1, op_id=url)
        with pytest.raises(InsufficientPrivilege), connect(reader) as connection:
            j.enqueue(connection, "s", 1, op_id="reader")
        j.store.backup(tmp_path / "backup")
    for url, statement in ((enqueuer, "TABLE outbox"), (enqueuer, "TABLE log"), (writer, "DELETE FROM map")):
        with pytest.raises(InsufficientPrivilege):
            sql(url, statement)
    with journal.open(writer, create=True) as j:
        assert j.drain() == 2
        j.save_cursor("mailer", 0)
        assert j.admin.move_cursor("mailer", "end", actor="eve", reason="old").events == 2
    assert run("store", "verify", reader).exit_code == 0
    assert "owns the schema" in run("store", "move", writer, tmp_path / "new").output
    assert run("store", "move", owner, tmp_path / "new").exit_code == 0
    with journal.open(tmp_path / "new", create=True) as j:
        assert [each.action for each in j.admin.status().cursors[0].actions] == ["move"]


def test_documented_statements_reduce_a_writer_to_a_reader(new_cluster: Any) -> None:
    from psycopg.errors import InsufficientPrivilege

    [statements] = [block.text for block in read_blocks(ROOT / "docs/operate/postgres.md") if "REVOKE" in block.text]
    admin = new_cluster().url
    owner = admin.replace("postgres@", "owner:secret@")
    reports = admin.replace("postgres@", "reports:secret@")
    for role in ("owner", "reports"):
        sql(admin, f"CREATE ROLE {role} LOGIN PASSWORD 'secret'")
    sql(admin, "CREATE SCHEMA journal AUTHORIZATION owner")
    assert run("init", owner).exit_code == 0
    sql(owner, "CALL grant_access('reports', 'writer')")

    with journal.open(reports, create=True) as j:
        j.append("s", 1, op_id="before")
        sql(owner, statements)
        with pytest.raises(PermissionError):
            j.append("s", 2, op_id="after")

    with pytest.raises(PermissionError, match="grant_access"):
        journal.open(reports)
    with journal.open(reports, readonly=True) as j:
        assert [event.op_id for event in j.read()] == ["before"]
        with pytest.raises(InsufficientPrivilege), connect(reports) as connection:
            j.enqueue(connection, "s", 3, op_id="enqueued")


ACCESS_LEVELS = ("reader", "enqueuer", "sender", "writer")
CALLABLE_ROUTINES = """
    SELECT rolname, proname FROM pg_roles, pg_proc
    WHERE rolcanlogin AND pronamespace = 'journal'::regnamespace
        AND has_function_privilege(rolname, pg_proc.oid, 'EXECUTE')
"""


def add_roles(cluster: Cluster, *roles: str) -> list[str]:
    """Create some roles without any access, and return their URLs."""
    for role in roles:
        sql(cluster.url, f"CREATE ROLE {role} LOGIN PASSWORD 'secret'")
    return [with_schema(cluster.url, "journal").replace("postgres@", f"{role}:secret@") for role in roles]


def grant_each_level(owner: str) -> None:
    for access in ACCESS_LEVELS:
        sql(owner, f"CALL grant_access('{access}', '{access}')")


def restore_without_privileges(cluster: Cluster, owner: str) -> None:
    dump = cluster.directory / "dump"
    postgres.run("pg_dump", "-Fc", "-f", dump, cluster.url)
    sql(owner, "DROP SCHEMA journal CASCADE")
    postgres.run("pg_restore", "--no-acl", "--no-owner", "-d", owner.partition("?")[0], dump)


@pytest.fixture
def owner(cluster: Cluster) -> str:
    """Return the URL of a role that isn't a superuser, on a server that doesn't have a journal yet."""
    sql(cluster.url, "DROP SCHEMA journal CASCADE")
    (url,) = add_roles(cluster, "owner")
    sql(cluster.url, "GRANT CREATE ON DATABASE postgres TO owner")
    return url


def test_roles_get_only_their_own_access_after_a_restore_without_privileges(cluster: Cluster, owner: str) -> None:
    from psycopg.errors import InsufficientPrivilege

    reader, enqueuer, sender, writer = add_roles(cluster, *ACCESS_LEVELS)
    journal.open(owner, create=True).close()
    grant_each_level(owner)
    before = set(sql(owner, CALLABLE_ROUTINES))
    restore_without_privileges(cluster, owner)

    grant_each_level(owner)

    assert set(sql(owner, CALLABLE_ROUTINES)) == before
    with pytest.raises(PermissionError, match="grant_access"):
        journal.open(reader)
    for call in ("manage_v6('heartbeat', '{}', NULL)", "commit_v6(NULL, NULL, NULL)", "move_v6('{}')"):
        with pytest.raises(InsufficientPrivilege), connect(reader, autocommit=True) as connection:
            connection.execute(f"CALL {call}")
    with journal.open(writer, create=True) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="nothing was lost")
        for url, actor in ((reader, ""), (reader, "admin"), (enqueuer, "admin")):
            with pytest.raises(InsufficientPrivilege), connect(url) as connection:
                j.enqueue(connection, "payouts", 1, op_id="forged", actor=actor)
        j.append("payouts", 1, op_id="appended")
        for url, op_id, actor in ((enqueuer, "enqueued", ""), (sender, "sent", "ann")):
            with connect(url) as connection:
                j.enqueue(connection, "payouts", 1, op_id=op_id, actor=actor)
        j.drain()
    with journal.open(reader, readonly=True) as j:
        assert [event.op_id for event in j.read()] == ["appended", "enqueued", "sent"]


def test_owner_that_grants_access_to_itself_locks_out_a_role_that_may_read_all_data(
    cluster: Cluster, owner: str
) -> None:
    (analyst,) = add_roles(cluster, "analyst")
    sql(cluster.url, "GRANT pg_read_all_data TO analyst")
    journal.open(owner, create=True).close()
    restore_without_privileges(cluster, owner)
    journal.open(analyst, create=True).close()

    sql(owner, "CALL grant_access('owner', 'writer')")

    with pytest.raises(PermissionError):
        journal.open(analyst)
    privileged = "SELECT proname FROM pg_proc WHERE pronamespace = 'journal'::regnamespace AND prosecdef"
    assert sql(owner, f"{privileged} AND has_function_privilege('analyst', oid, 'EXECUTE')") == []
    journal.open(owner).close()


def test_dump_of_rc8_needs_a_migration_before_the_grants(cluster: Cluster, owner: str, tmp_path: Path) -> None:
    reader, _, _, writer = add_roles(cluster, *ACCESS_LEVELS)
    Fixture("v1.0.0rc8", "giving_up", "postgres").load(owner, tmp_path, migrate=False)
    import_postgres("store").PostgresStore(owner, allows_old=True, wait_timeout=10).close()  # records the lineage
    restore_without_privileges(cluster, owner)
    grant_each_level(owner)
    assert ("reader", "apply_batch") in sql(owner, CALLABLE_ROUTINES)

    assert run("store", "migrate", owner).exit_code == 0
    grant_each_level(owner)

    with pytest.raises(PermissionError, match="grant_access"):
        journal.open(reader)
    with journal.open(writer, create=True) as j:
        assert j.admin.status().restore_unconfirmed


EARLIER_JOURNALS = pytest.mark.parametrize(
    "earlier",
    [
        Fixture(RC7, "defaults", "postgres"),
        Fixture("v1.0.0rc8", "giving_up", "postgres"),
        Fixture(FIRST_STABLE, "dismissals", "postgres"),
    ],
    ids=lambda fixture: fixture.release,
)
GRANTS = """
    SELECT grantee::regrole::text, is_grantable FROM pg_proc, aclexplode(proacl) WHERE oid = %s::text::regproc
"""


@EARLIER_JOURNALS
def test_each_role_keeps_its_access_through_a_migration(
    cluster: Cluster, owner: str, tmp_path: Path, earlier: Fixture
) -> None:
    from psycopg.errors import InsufficientPrivilege

    reader, enqueuer, sender, writer = add_roles(cluster, *ACCESS_LEVELS)
    earlier.load(owner, tmp_path, migrate=False)
    grant_each_level(owner)
    sql(owner, "GRANT EXECUTE ON FUNCTION send_v6 TO sender WITH GRANT OPTION")
    sql(owner, "ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO reader, enqueuer")
    before = {name: set(sql(owner, GRANTS, f"{name}_v6")) for name in ("enqueue", "send")}

    assert run("store", "migrate", owner).exit_code == 0

    assert {name: set(sql(owner, GRANTS, f"{name}_v11")) for name in before} == before
    with pytest.raises(PermissionError, match="grant_access"):
        journal.open(reader)
    with journal.open(writer, create=True) as j:
        for url, actor in ((reader, ""), (reader, "admin"), (enqueuer, "admin")):
            with pytest.raises(InsufficientPrivilege), connect(url) as connection:
                j.enqueue(connection, "payouts", 1, op_id="forged", actor=actor)
        for url, op_id, actor in ((enqueuer, "1", ""), (sender, "2", "ann"), (writer, "3", "bob")):
            with connect(url) as connection:
                j.enqueue(connection, "payouts", 1, op_id=op_id, actor=actor)
        j.drain()
    with journal.open(reader, readonly=True) as j:
        assert [event.actor for event in j.read("payouts")] == ["", "ann", "bob"]


def test_only_the_owner_can_grant_access(cluster: Cluster, owner: str) -> None:
    from psycopg.errors import InsufficientPrivilege

    writer, landlord, _ = add_roles(cluster, "writer", "landlord", "reader")
    journal.open(owner, create=True).close()
    sql(owner, "CALL grant_access('writer', 'writer')")
    sql(cluster.url, "ALTER SCHEMA journal OWNER TO landlord; GRANT pg_read_all_data TO landlord")

    for url in (writer, landlord):
        with pytest.raises(InsufficientPrivilege, match="call grant_access as owner"):
            sql(url, "CALL grant_access('reader', 'reader')")

    assert sql(cluster.url, "SELECT has_schema_privilege('reader', 'journal', 'USAGE')") == [(False,)]


def test_writer_builds_a_tag_that_a_reader_can_use(new_cluster: Any) -> None:
    url = new_cluster().url
    by_name = journal.Tag("username", Registered, lambda event: event.name)
    options: dict[str, Any] = {"events": Registered, "tags": [by_name]}
    with journal.open(url, create=True, events=Registered) as j:
        j.append("users", Registered("ann"), op_id="old")
    for role in ("writer", "reader"):
        sql(url, f"CREATE ROLE {role} LOGIN PASSWORD 'secret'; CALL grant_access('{role}', '{role}')")

    with (
        journal.open(url.replace("postgres@", "writer:secret@"), create=True, **options) as writer,
        journal.open(url.replace("postgres@", "reader:secret@"), readonly=True, **options) as reader,
    ):
        assert [event.op_id for event in reader.read(by_name("ann"))] == ["old"]
        assert [event.op_id for event in writer.read(by_name("ann"))] == ["old"]
        writer.append("users", Registered("ann"), op_id="new")
        assert [event.op_id for event in reader.read(by_name("ann"))] == ["old", "new"]


def test_only_a_sender_can_name_an_actor(new_cluster: Any) -> None:
    from psycopg import Error
    from psycopg.errors import InsufficientPrivilege, UndefinedFunction

    url = new_cluster().url

    def grant(role: str) -> str:
        sql(url, f"CREATE ROLE {role} LOGIN PASSWORD 'secret'; CALL grant_access('{role}', '{role}')")
        return str(url.replace("postgres@", f"{role}:secret@"))

    with journal.open(url, create=True) as j:
        enqueuer = grant("enqueuer")
        with connect(enqueuer) as connection:
            j.enqueue(connection, "s", 1, op_id="anonymous")

        with pytest.raises(InsufficientPrivilege), connect(enqueuer) as connection:
            j.enqueue(connection, "s", 1, op_id="1", actor="ann")
        for forged in ({"actor": b"ann"}, {"event": b"approval"}, {"reason": b"trust me"}):
            with pytest.raises(UndefinedFunction), connect(enqueuer) as connection:
                call_function(connection, "enqueue_v11", j.journal_id, **forged)
        with pytest.raises(Error, match="the entry is too large"), connect(enqueuer) as connection:
            call_function(connection, "enqueue_v11", j.journal_id, payload=bytes(1 << 25))

        with connect(grant("sender")) as connection:
            j.enqueue(connection, "s", 1, op_id="1", actor="ann")
        j.drain()
        assert [each.actor for each in j.read("s")] == ["", "ann"]


@pytest.mark.parametrize("grantee", ["PUBLIC", "intruder"])
def test_schema_in_which_others_can_create_objects_is_refused(new_cluster: Any, grantee: str) -> None:
    admin = new_cluster().url
    url = f"{admin}?schema=public"
    sql(admin, f"CREATE ROLE intruder LOGIN PASSWORD 'secret'; GRANT CREATE ON SCHEMA public TO {grantee}")
    sql(url.replace("postgres@", "intruder:secret@"), "CREATE FUNCTION setval(text, int) RETURNS bigint RETURN 1")

    with pytest.raises(PermissionError, match=f'REVOKE CREATE ON SCHEMA "public" FROM {grantee}'):
        journal.open(url, create=True)
    sql(admin, f"REVOKE CREATE ON SCHEMA public FROM {grantee}")
    with pytest.raises(PermissionError, match="a routine that belongs to intruder"):
        journal.open(url, create=True)
    assert sql(url, "SELECT to_regclass('log')") == [(None,)]

    sql(url, "DROP FUNCTION public.setval")
    journal.open(url, create=True).close()
    sql(admin, f"GRANT CREATE ON SCHEMA public TO {grantee}")
    with pytest.raises(PermissionError, match="can create objects"):
        journal.open(url, readonly=True)


SIMILAR = {"bigint": ["integer"], "integer": ["bigint"], "bytea": ["text"], "text": ["bytea"]}
TRAP = "LANGUAGE plpgsql AS $$ BEGIN RAISE 'a planted routine was called'; END $$"
PLANT_BUILT_INS = f"""
    SELECT format($sql$CREATE FUNCTION %%I.%%I(%%s) RETURNS %%s {TRAP}$sql$, %s::text, proname,
        pg_get_function_identity_arguments(oid), prorettype::regtype)
    FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND prokind = 'f' AND proname = ANY (%s)
"""


def test_planted_routines_are_never_called(new_cluster: Any) -> None:
    """The default search path starts with a schema that shadows built-in names. The journal's schema gets overloads."""
    from psycopg import Error

    url = new_cluster().url
    journal.open(url, create=True).close()
    script = run("init", url, "--sql").stdout
    names = [*re.findall(r"(\w+)\(", script), "pg_has_role", "pg_total_relation_size"]
    own = "SELECT proname, oidvectortypes(proargtypes) FROM pg_proc WHERE pronamespace = 'journal'::regnamespace"
    statements = [
        f"CREATE FUNCTION journal.{name}({', '.join(overload)}) RETURNS bytea {TRAP}"
        for name, types in sql(url, own)
        if not re.search(r"_v\d|grant_access", name)  # Clients call these only after `open` has checked the schema.
        for overload in itertools.product(*[{each, *SIMILAR.get(each, ())} for each in types.split(", ")])
    ]
    for schema in ("public", "journal"):
        statements += [statement for (statement,) in sql(url, PLANT_BUILT_INS, schema, names)]
        statements += [
            f"CREATE FUNCTION {schema}.setval(text, integer) RETURNS bigint {TRAP}",
            f"CREATE OPERATOR {schema}.<> (LEFTARG = text, RIGHTARG = text, FUNCTION = public.differs)",
        ]
    with connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE FUNCTION public.differs(text, text) RETURNS boolean {TRAP}")
        for statement in statements:
            with contextlib.suppress(Error):  # It exists, or PL/pgSQL cannot have its types.
                connection.execute(statement)
        connection.execute("ALTER DATABASE postgres SET search_path = public, journal, pg_catalog")
    with pytest.raises(Error, match="planted"):
        sql(url, "SELECT journal.pack(1)")

    with journal.open(url) as j:
        fill(j)
        with connect(url) as connection:
            j.enqueue(connection, "s", 1, op_id="1")
        assert j.drain() == 1
        assert j.store.prune_effects(older_than=timedelta(0))
    for command in ("stats", "owners", "verify", "vacuum", "restore --mark"):
        assert run("store", *command.split(), url).exit_code == 0, command
    assert run("log", url).exit_code == 0
    assert run("store", "move", url, f"{url}?schema=other").exit_code == 0


def test_commands_accept_a_url_and_never_show_its_password(new_cluster: Any, tmp_path: Path) -> None:
    url = new_cluster().url.replace("@", ":hunter2@")
    with journal.open(url, create=True) as j:
        fill(j)
    plain = (
        "status",
        "store stats",
        "store stats --streams",
        "log",
        "effects",
        "store verify",
        "store vacuum",
        "store migrate",
        "store owners",
        "store outbox",
        "store restore --mark",
    )
    commands: list[tuple[object, ...]] = [
        *((*name.split(), url) for name in plain),
        ("show", url, "charge"),
        ("init", f"{url}?schema=new"),
        ("init", f"{url}?schema=newer", "--json"),
        ("store", "backup", url, tmp_path / "backup"),
        ("store", "restore", tmp_path / "backup", f"{url}?schema=restored"),
        ("store", "move", url, tmp_path / "moved"),
        ("store", "move", tmp_path / "moved", f"{url}?schema=back", "--json"),
    ]
    for command in commands:
        result = run(*command)
        assert result.exit_code == (command[0] == "status"), (command, result.output, result.exception)
        assert "hunter2" not in result.output
    assert not [file for file in tmp_path.rglob("*.*") if b"hunter2" in file.read_bytes()]
    assert sql(url, "SELECT position, digest FROM restored.log") == sql(url, "SELECT position, digest FROM log")


@pytest.mark.parametrize(
    "url",
    [
        "postgresql://u:hunter2@127.0.0.1:1/d",
        "postgresql://u:a@hunter2/b@h/d",
        "postgres:///d?password=hunter2&typo=1",
        "postgre://u:hunter2@h/d",
    ],
)
def test_errors_never_show_a_password(url: str) -> None:
    for name in (
        "",
        "store",
        "store stats",
        "store verify",
        "init",
        "store migrate",
        "store move",
        "store restore",
        "demo --journal",
    ):
        for count in (1, 2):
            result = run(*name.split(), *[url] * count)
            assert result.exit_code == 2, (name, result.exception)
            assert "hunter2" not in result.output, name
