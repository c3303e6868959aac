"""What an operator sees after a restore of PostgreSQL, and whether the suggested commands work."""

import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from starlette.testclient import TestClient

import journal
import journal.ui
from tests.integration.ui.support import mounted
from tests.support import postgres
from tests.support.cli import json_logger, run, run_json
from tests.support.postgres import Cluster, sql

pytestmark = [pytest.mark.postgres, pytest.mark.slow]
SECRET = "hunter2"


def add_role(cluster: Cluster, access: str) -> str:
    """Create a role that is named after its access to the journal, and return its URL."""
    sql(cluster.url, f"CREATE ROLE {access} LOGIN PASSWORD '{SECRET}'")
    sql(cluster.url, f"CALL grant_access('{access}', '{access}')")
    return cluster.url.replace("postgres@", f"{access}:{SECRET}@")


def losses(url: str, log: Path) -> list[str]:
    *items, _ = run_json("store", "confirm-restored", url, "--logs", log, "--dry-run")
    return [item["lost"] for item in items if item["lost"] != "lines"]


def run_in_shell(command: str) -> None:
    script = f"{shlex.quote(sys.executable)} -m {command}"
    subprocess.run(["/bin/sh", "-c", script], stdin=subprocess.DEVNULL, check=True)


def test_reader_sees_pg_restore_and_no_mark_hides_losses(new_cluster: Callable[..., Cluster], tmp_path: Path) -> None:
    cluster = new_cluster()
    log, dump = tmp_path / "old.log", cluster.directory / "dump"
    with journal.open(cluster.url, create=True, logger=json_logger(log)) as j:
        reader = add_role(cluster, "reader")
        j.append("ann", 1, op_id="saved")
        j.step("quote", lambda: 1)
        postgres.run("pg_dump", "-Fc", "-f", dump, cluster.url)
        j.admin.erase_effect("quote", actor="ann", reason="asked")
        j.append("ann", 2, op_id="lost")
        j.effect("mail", run=lambda: "sent")
    assert run("status", reader).exit_code == 0
    sql(cluster.url, "DROP SCHEMA journal CASCADE")
    postgres.run("pg_restore", "-d", cluster.url, dump)
    header = sql(cluster.url, "TABLE header")

    for url in (reader, cluster.url):
        status = run("status", url)
        assert status.exit_code == 1
        assert re.search("rebuild.*Confirm.*Start.*Resubmit.*Decide.*Acknowledge", " ".join(status.stdout.split()))
        assert losses(url, log) == ["erasure of an effect", "event"]
    with journal.open(reader, readonly=True) as j:
        client = TestClient(journal.ui.create_app(j, authorize=lambda _: "ann"), base_url="http://localhost")
        page = client.get("/restore").text
        assert "Resubmit the requests" in page
        assert SECRET not in page + client.get("/").text
    sql(cluster.url, "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC")
    assert run("status", reader).exit_code == 1
    assert sql(cluster.url, "TABLE header") == header

    for number in range(2):
        assert run("store", "restore", "--mark", cluster.url).exit_code == 0
        assert losses(reader, log) == ["erasure of an effect", "event"]
        with journal.open(cluster.url, logger=json_logger(log)) as j:
            j.append("bob", 1, op_id=f"new-{number}")
    run_json("store", "confirm-restored", cluster.url, "--logs", log, "--reason", "restored")
    with journal.open(cluster.url, grace=0) as j:
        assert isinstance(j.effect("mail", run=lambda: "sent again"), journal.Uncertain)


def test_writer_can_confirm_and_release_but_a_reader_cannot(
    new_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    log = tmp_path / "old.log"
    with journal.open(tmp_path / "live", create=True, logger=json_logger(log)) as j:
        j.store.backup(tmp_path / "backup")
        j.append("ann", 1, op_id="lost")
    cluster = new_cluster()
    journal.restore(tmp_path / "backup", cluster.url)
    reader, writer = add_role(cluster, "reader"), add_role(cluster, "writer")

    assert run("store", "confirm-restored", reader, "--logs", log, "--reason", "restored").exit_code == 2
    assert run_json("status", reader)[0]["restore_unconfirmed"]
    assert run("store", "confirm-restored", writer, "--logs", log, "--reason", "restored").exit_code == 0

    refusal = run("store", "release", reader, "ann", "--reason", "checked")
    assert refusal.exit_code == 2
    assert "grant_access" in refusal.stderr
    assert "no stream named 'an' is held" in run("store", "release", writer, "an", "--reason", "checked").stderr
    with journal.open(reader, readonly=True) as j, mounted(j) as client:
        assert "1 hold" in client.get("holds").text
    assert [loss["name"] for loss in run_json("status", reader)[0]["lost"]] == ["ann"]

    assert run_json("store", "release", writer, "ann", "--reason", "checked") == [{"released": 1, "held_streams": 0}]
    assert run("status", reader).exit_code == 0


def test_enqueued_event_that_waits_for_a_release_is_not_reported_as_refused(postgres_url: str, tmp_path: Path) -> None:
    log = tmp_path / "old.log"
    with journal.open(tmp_path / "live", create=True, logger=json_logger(log)) as j:
        j.store.backup(tmp_path / "backup")
        j.append("ann", 1, op_id="lost")
    journal.restore(tmp_path / "backup", postgres_url)
    with journal.open(postgres_url) as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
        with postgres.connect(postgres_url) as connection:
            j.enqueue(connection, "ann", 2, op_id="new")
        assert j.drain() == 0
        assert j.store.stats().outbox_refused == 0

    status = run("status", postgres_url).stdout

    assert "refused" not in status.lower()
    assert "appended when their streams are released: 1." in status
    assert run("store", "outbox", postgres_url).exit_code == 0


def test_standby_is_a_restore_only_after_its_promotion(new_cluster: Callable[..., Cluster]) -> None:
    primary = new_cluster()
    journal.open(primary.url, create=True).close()
    standby = new_cluster(standby_of=primary)
    assert run("status", standby.url).exit_code == 0

    standby.promote()

    assert run("status", standby.url).exit_code == 1
    assert run("status", f"{standby.url}?failover=lossless").exit_code == 0
    assert run("status", f"{standby.url}?failover=unchecked").exit_code == 0


@pytest.mark.parametrize("variable", ["JOURNAL_URL", "PGPASSWORD"])
def test_suggested_command_runs_in_a_shell_and_has_no_secret(
    new_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    cluster = new_cluster(fsync="off")
    cluster.url += "?fsync=unchecked"
    journal.open(cluster.url, create=True).close()
    url = f"{add_role(cluster, 'writer')}&sslmode=disable&failover=lossless&sslpassword={SECRET}"
    mail = journal.Intent("mail", run=lambda: 1 / 0, idempotent=False)

    def intents(event: journal.Committed) -> list[journal.Intent]:
        return [mail] if event.op_id == "0" else []

    with journal.open(url) as j:
        j.append_all("ann", [(str(number), 1) for number in range(20)])  # `show` then suggests `journal log`.
        for _ in range(2):  # The second call makes the effect uncertain.
            j.recover("export", intents=intents)
    monkeypatch.setenv(variable, url if variable == "JOURNAL_URL" else SECRET)
    shown = '"$JOURNAL_URL"' if variable == "JOURNAL_URL" else "user=writer&sslmode=disable&failover=lossless&fsync="

    for command in [("status", url), ("show", url, "ann"), ("cursor", url, "export", "--to", "end", "--dry-run")]:
        output = run(*command).output
        assert shown in output
        assert SECRET not in output + run(*command, "--json").output
    (park,) = re.findall(r"(?m)^ +(journal park .* --force .*)", run("status", url).stdout)
    run_in_shell(park)

    with journal.open(url) as j:
        assert j.recover("export", intents=intents).stopped is None
