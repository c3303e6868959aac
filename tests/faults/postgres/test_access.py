"""First opens, minimal roles, and passwords in output."""

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.support.cli import fill, run
from tests.support.postgres import connect, sql

pytestmark = pytest.mark.postgres


def test_16_simultaneous_first_opens_share_one_journal(postgres_url: str) -> None:
    def append(number: int) -> int:
        barrier.wait()
        with journal.open(postgres_url) as j:
            assert j.restored() is None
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
    assert run("migrate", owner).exit_code == 0
    for role in roles[1:]:
        sql(owner, f"CALL grant_access('{role}', '{role}')")
    journal.open(tmp_path / "old").close()
    assert "owns the schema" in run("move", tmp_path / "old", writer).output
    assert run("move", tmp_path / "old", owner).exit_code == 0

    with journal.open(reader, readonly=True) as j:
        for url in (enqueuer, writer):
            with connect(url) as connection:
                j.enqueue(connection, "s", 1, op_id=url)
        with pytest.raises(InsufficientPrivilege), connect(reader) as connection:
            j.enqueue(connection, "s", 1, op_id="reader")
        j.backup(tmp_path / "backup")
    for url, statement in ((enqueuer, "TABLE outbox"), (enqueuer, "TABLE log"), (writer, "DELETE FROM map")):
        with pytest.raises(InsufficientPrivilege):
            sql(url, statement)
    with journal.open(writer) as j:
        assert j.drain() == 2
    assert run("verify", reader).exit_code == 0
    assert "owns the schema" in run("move", writer, tmp_path / "new").output
    assert run("move", owner, tmp_path / "new").exit_code == 0


def test_commands_accept_a_url_and_never_show_its_password(new_cluster: Any, tmp_path: Path) -> None:
    url = new_cluster().url.replace("@", ":hunter2@")
    with journal.open(url) as j:
        fill(j)
    plain = (
        "status",
        "jobs",
        "stats",
        "streams",
        "log",
        "effects",
        "verify",
        "export",
        "vacuum",
        "migrate",
        "owners",
        "late",
        "outbox",
        "mark-restored",
    )
    commands: list[tuple[object, ...]] = [
        *((name, url) for name in plain),
        ("show", url, "charge"),
        ("backup", url, tmp_path / "backup"),
        ("restore", tmp_path / "backup", f"{url}?schema=restored"),
        ("move", url, tmp_path / "moved"),
        ("move", tmp_path / "moved", f"{url}?schema=back", "--json"),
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
    for name in ("", "stats", "verify", "migrate", "move", "restore", "worker", "demo --journal"):
        for count in (1, 2):
            result = run(*name.split(), *[url] * count)
            assert result.exit_code == 2, (name, result.exception)
            assert "hunter2" not in result.output, name
