"""Four forked workers of gunicorn or Celery seal, reveal and shred at once."""

import contextlib
import json
import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest
import sqlalchemy as sa

from journal.contrib.vault import Sealed, Vault
from tests.conftest import ROOT
from tests.support import postgres
from tests.support.platforms import needs_fork
from tests.support.vaults import DATABASES, OLD_KEY, schema_of, stored_keys

from .support import kill_process_group

pytestmark = needs_fork

MODULE = "tests.integration.servers.vault_app"
SETUPS = ["checked", "used", "late_vault", "late_engine"]
WORKERS = 4
SUBJECTS = [[f"user-{worker}-{index}" for index in range(10)] for worker in range(WORKERS)]


def sqlite_engine(path: Path) -> sa.Engine:
    engine = sa.create_engine(f"sqlite:///{path}?timeout=120")
    with engine.connect() as db:
        assert db.exec_driver_sql("PRAGMA journal_mode = WAL").scalar() == "wal"
    return engine


def postgres_engine(journal_url: str) -> sa.Engine:
    schema = schema_of(journal_url)
    postgres.sql(journal_url, f"CREATE SCHEMA {schema}")
    url = sa.make_url(journal_url).set(drivername="postgresql+psycopg").difference_update_query(["schema"])
    return sa.create_engine(url.update_query_dict({"options": f"-csearch_path={schema}"}))


@pytest.fixture(params=DATABASES)
def engines(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[dict[str, sa.Engine]]:
    """Provide a database with a vault for each setup."""
    if request.param == "sqlite":
        engines = {setup: sqlite_engine(tmp_path / f"{setup}.db") for setup in SETUPS}
    else:
        new_url = request.getfixturevalue("new_postgres_url")
        engines = {setup: postgres_engine(new_url()) for setup in SETUPS}
    for engine in engines.values():
        Vault(engine, [OLD_KEY]).install()
    yield engines
    for engine in engines.values():
        engine.dispose()


def run_until_done(directory: Path, arguments: list[str], descriptors: Sequence[int] = ()) -> None:
    """Run a server until each worker has saved its result, and then kill it. Pytest captures its output."""
    with subprocess.Popen(
        [sys.executable, "-m", *arguments],
        cwd=directory,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        pass_fds=descriptors,
        start_new_session=True,
    ) as server:
        try:
            deadline = time.monotonic() + 180
            while len(list(directory.glob("result-*"))) < WORKERS:
                assert not (directory / "failed").exists()
                assert server.poll() is None
                assert time.monotonic() < deadline
                time.sleep(0.1)
        finally:
            kill_process_group(server.pid)


def run_gunicorn(directory: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, contextlib.ExitStack() as clients:
        for number in range(WORKERS):
            client = clients.enter_context(socket.create_connection(listener.getsockname()))
            client.sendall(f"GET /?{number} HTTP/1.0\r\n\r\n".encode())
        arguments = ["gunicorn", MODULE, "--preload", f"--workers={WORKERS}", f"--bind=fd://{listener.fileno()}"]
        run_until_done(directory, [*arguments, "--timeout=0", "--no-control-socket"], [listener.fileno()])


def run_celery(directory: Path) -> None:
    run_until_done(directory, [MODULE])


@pytest.mark.parametrize("run_server", [run_gunicorn, run_celery])
def test_forked_workers_seal_right_tokens_and_destroy_shredded_keys(
    engines: dict[str, sa.Engine], tmp_path: Path, run_server: Callable[[Path], None]
) -> None:
    urls = {setup: engine.url.render_as_string(hide_password=False) for setup, engine in engines.items()}
    settings = {"master_key": OLD_KEY.decode(), "subjects": SUBJECTS, "urls": urls}
    (tmp_path / "settings.json").write_text(json.dumps(settings))

    run_server(tmp_path)

    results = [json.loads((tmp_path / f"result-{number}").read_text()) for number in range(WORKERS)]
    assert len({result["pid"] for result in results}) == WORKERS
    for setup, engine in engines.items():
        vault = Vault(engine, [OLD_KEY])
        keys = stored_keys(engine)
        for subjects, result in zip(SUBJECTS, results, strict=True):
            for subject, token in zip(subjects, result["tokens"][setup], strict=True):
                assert vault.reveal(Sealed(subject, token)) == f"{subject}@example.org"
                assert keys[f"former-{subject}"] is None
