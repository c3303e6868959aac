"""Objects that were given `app.journal` or a job, after the app has opened another handle."""

import asyncio
import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from starlette.testclient import TestClient

import journal
from journal import App
from journal.admin import Admin
from journal.contrib.prometheus import JournalCollector
from journal.ui import create_app
from tests.support.platforms import changes_open_files, needs_fork
from tests.support.threads import TIMEOUT_SECONDS


@pytest.fixture
def app(tmp_path: Path) -> Iterator[App]:
    with contextlib.closing(App(tmp_path / "journal", grace=0)) as app:
        yield app


def fail_storage(app: App) -> None:
    """Close the app's handle, as a commit does that fails with an I/O error."""
    app.journal._store._environment.closed_reason = "a commit failed"  # type: ignore[attr-defined]  # LMDB


def test_collector_admin_and_web_interface_survive_a_storage_failure(app: App) -> None:
    @app.effect
    def send(name: str) -> None:
        raise TimeoutError

    @app.handler
    def greet(name: str) -> None:
        send(name)

    registry, labels = CollectorRegistry(), {"path": app.journal.path}
    registry.register(JournalCollector(app.journal))
    admin, append = Admin(app.journal), app.journal.append
    site = TestClient(create_app(app.journal, authorize=lambda request: "ann"), base_url="http://localhost")
    job = greet.submit("Bob", id="1")
    app.recover()

    fail_storage(app)
    assert registry.get_sample_value("journal_up", labels) == 1
    assert registry.get_sample_value("journal_needs_operator", labels) == 1
    fail_storage(app)
    assert site.get("/").status_code == 200
    fail_storage(app)
    admin.cancel("greet", "1", actor="ann", reason="a test")
    fail_storage(app)
    append("notes", "cancelled", op_id="1")

    assert (job.info().status, app.journal.sequence("notes")) == ("cancelled", 1)


@changes_open_files
def test_collector_reports_an_outage_and_its_end(app: App, tmp_path: Path) -> None:
    registry, labels = CollectorRegistry(), {"path": app.journal.path}
    registry.register(JournalCollector(app.journal))
    fail_storage(app)
    (tmp_path / "journal").rename(tmp_path / "away")
    (tmp_path / "journal").touch()

    assert registry.get_sample_value("journal_up", labels) == 0  # The rule JournalIsUnreadable fires.
    (tmp_path / "journal").unlink()
    (tmp_path / "away").rename(tmp_path / "journal")
    assert registry.get_sample_value("journal_up", labels) == 1


def test_waiting_for_a_result_survives_a_storage_failure(app: App) -> None:
    @app.handler
    def double(number: int) -> int:
        return 2 * number

    async def main() -> int:
        waiting = asyncio.create_task(double.submit(21, id="1").result_async(TIMEOUT_SECONDS))
        await asyncio.sleep(0)
        fail_storage(app)
        await app.recover_async()
        return await waiting

    assert asyncio.run(main()) == 42


def test_closing_a_kept_journal_does_not_open_it(app: App) -> None:
    kept = app.journal
    app.close()

    with journal.open(kept.path):  # The app could not open it now.
        kept.close()


FORK = """
import os, sys
from prometheus_client import REGISTRY
from journal import App
from journal.admin import Admin
from journal.contrib.prometheus import JournalCollector

app = App(sys.argv[1])
app.effect(name="charge")(lambda: None)
REGISTRY.register(JournalCollector(app.journal))
admin, labels = Admin(app.journal), {"path": app.journal.path}
if os.fork():
    os.wait()
else:
    admin.pause("effect", "charge", actor="ann", reason="a test")
print(REGISTRY.get_sample_value("journal_up", labels), len(admin.status().pauses), flush=True)
"""


@needs_fork
@pytest.mark.parametrize("store", ["local", pytest.param("postgres", marks=pytest.mark.postgres)])
def test_collector_and_admin_work_in_a_forked_child(store: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    location = request.getfixturevalue("postgres_url") if store == "postgres" else tmp_path / "journal"

    output = subprocess.check_output([sys.executable, "-c", FORK, location], text=True, timeout=TIMEOUT_SECONDS)

    assert output.splitlines() == ["1 1", "1 1"]
