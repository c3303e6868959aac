"""A project's own tests, which know nothing of the journal, must pass and leave the real journal alone."""

import sys
from pathlib import Path

import pytest

import journal
from tests.support import django_project
from tests.support.django_project import configure, postgres_database, run
from tests.support.postgres import sql

MODELS = """
from django.db import models

class Order(models.Model):
    name = models.TextField()
"""
JOBS = """
from django.conf import settings
from django.db import connection, transaction
from journal.contrib.django import get_app, submit
from shop.models import Order

app = get_app()

@app.handler
def fulfil(order: tuple[int, str]) -> str:
    return Order.objects.get(pk=order[0]).name

@app.handler
def review(order: int) -> str:
    return app.wait_for("verdict")

@transaction.atomic
def place_order(name):
    return submit(fulfil, (Order.objects.create(name=name).pk, name), id="1")

@transaction.atomic
def approve():
    options = {"connection": connection} if connection.vendor == "postgresql" else {}
    (job,) = review.submit_all([("1", 1)], **options)
    job.deliver("verdict", "approved", **options)
    return job
"""
TESTS = """
from django.test import SimpleTestCase, TestCase, TransactionTestCase
from shop.jobs import app, approve, fulfil, place_order

class Committing(TransactionTestCase):
    def test_first(self):
        place_order("tea")

    def test_same_id(self):
        place_order("coffee")

    def test_connection_argument(self):
        job = approve()
        app.recover()
        assert job.result(0) == "approved"

class RollingBack(TestCase):
    def test_without_commit(self):
        place_order("tea")
        assert list(app.jobs()) == []

    def test_job_sees_the_transaction(self):
        with self.captureOnCommitCallbacks(execute=True):
            job = place_order("milk")
        app.recover()
        assert job.result(0) == "milk"

class WithoutDatabase(SimpleTestCase):
    def test_direct_submission(self):
        fulfil.submit((1, "water"), id="1")

class Overriding(SimpleTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(app.override(":memory:"))
        fulfil.submit((1, "juice"), id="1")

    def test_first(self):
        assert len(list(app.jobs())) == 1

    test_second = test_first
"""
FUNCTIONS = """
import pytest
from shop.jobs import place_order

@pytest.mark.parametrize("name", ["tea", "coffee"])
def test_order(transactional_db, name):
    place_order(name)
"""
OWN_RUNNER = """
import django
from django.test.runner import DiscoverRunner
django.setup()
from shop.jobs import app, fulfil
app.journal
assert DiscoverRunner().run_tests(["shop.tests"]) == 0
fulfil.submit((1, "real"), id="after the tests")
"""
RUNNERS = {
    "manage.py": ["manage.py", "test", "shop.tests"],
    "parallel": ["manage.py", "test", "shop.tests", "--parallel", "2"],
    "pytest": ["-m", "pytest", "-p", "pytest_django.plugin", "shop/tests.py", "test_functions.py"],
    "editor": ["-c", "import pytest; raise SystemExit(pytest.main(['-p', 'pytest_django.plugin', 'shop/tests.py']))"],
}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    files = {"shop/models.py": MODELS, "shop/jobs.py": JOBS, "shop/tests.py": TESTS, "test_functions.py": FUNCTIONS}
    django_project.write(files)
    configure({"LOCATION": "shop.journal"})


@pytest.mark.parametrize("runner", RUNNERS)
def test_tests_on_sqlite_do_not_open_the_real_journal(runner: str) -> None:
    configure({"LOCATION": "shop.journal", "OPTIONS": {"create": False, "mirror": "shop.mirror"}})
    django_project.write({"shop/jobs.py": JOBS + "app.journal  # a use during startup"})
    run(sys.executable, *RUNNERS[runner])
    assert not Path("shop.journal").exists()


@pytest.mark.parametrize("runner", ["manage.py", "pytest"])
def test_tests_on_postgres_do_not_open_the_real_journal(runner: str, postgres_server: str, postgres_url: str) -> None:
    configure({"LOCATION": postgres_url}, postgres_database(postgres_server))
    run(sys.executable, *RUNNERS[runner])
    assert sql(postgres_url, "SELECT current_schema()") == [(None,)]


def test_open_app_leaves_the_real_journal_only_while_tests_run() -> None:
    configure({"LOCATION": "shop.journal", "OPTIONS": {"create": True, "mirror": "shop.mirror"}})
    Path("shop.mirror").mkdir()
    run(sys.executable, "-c", OWN_RUNNER)
    assert any(b"after the tests" in file.read_bytes() for file in Path("shop.mirror").iterdir())
    with journal.open("shop.journal") as real:
        assert [entry.fields["op_id"] for entry in real.log() if entry.kind == "operation"] == ["after the tests"]


def test_importing_pytest_django_does_not_replace_the_real_journal() -> None:
    program = """
import django, pytest_django.asserts
django.setup()
from shop.jobs import fulfil
fulfil.submit((1, "real"), id="1")
"""
    run(sys.executable, "-c", program)
    with journal.open("shop.journal") as real:
        assert [entry.fields["op_id"] for entry in real.log() if entry.kind == "operation"] == ["1"]


def test_switch_to_memory_is_logged_once() -> None:
    log_to_stdout = "import logging, sys; logging.basicConfig(stream=sys.stdout)"
    assert run(sys.executable, "-c", log_to_stdout + OWN_RUNNER).count("test_mode_entered") == 1
