"""The backend for `django.tasks`. Each test runs programs in a project on Django 6."""

import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support import django_project
from tests.support.django_project import postgres_database
from tests.support.platforms import needs_signals
from tests.support.programs import django_6_python

pytestmark = [pytest.mark.needs("django 6"), pytest.mark.slow(nightly=True)]

TASKS = """
import os, signal
from django.tasks import task

def note(text):
    with open("notes", "a") as file:
        print(text, file=file)

@task
def add(a, b=0):
    note(a)
    return {"sum": a + b}

@task
async def add_async(a, b):
    return a + b

@task
def fail(exits=False):
    note("failing")
    raise SystemExit(1) if exits else ValueError("no such order, password=hunter22")

@task
def unstorable():
    return object()

@task
def large():
    return "x" * 100_000

@task(takes_context=True)
def mail(context):
    note("mail")
    if os.environ.get("DIE"):
        os.kill(os.getpid(), signal.SIGKILL)
    return [context.attempt, context.task_result.status, context.task_result.id]
"""
SETUP = """
import asyncio, datetime, os, django, journal, journal.admin, journal.testing
django.setup()
from django.db import transaction
from django.tasks import default_task_backend, signals
from django.tasks.exceptions import *
from django.utils import timezone
from journal.contrib.django import get_app
from shop.tasks import *
app = get_app()

def notes():
    with open("notes") as file:
        return file.read().split()

def raises(error_type, function, *args):
    try:
        function(*args)
    except error_type:
        return True
"""
TRANSACTIONS = """
with transaction.atomic():
    result = add.enqueue(1)
    assert raises(TaskResultDoesNotExist, result.refresh)
    with transaction.atomic():
        add.enqueue(2)
        transaction.set_rollback(True)
result.refresh()
with transaction.atomic():
    transaction.on_commit(lambda: os._exit(0))
    add.enqueue(3)
"""


def configure(location: str = "shop.journal", database: object = None, /, use_tz: bool = True, **backend: Any) -> None:
    defaults = {"QUEUES": ["default", "safe"], "OPTIONS": {"REPEATABLE_QUEUES": ["safe"]}}
    tasks = {"default": {"BACKEND": "journal.contrib.django.tasks.JournalBackend", **defaults, **backend}}
    setting = {"LOCATION": location, "OPTIONS": {"concurrency": 1}}
    django_project.configure(setting, database, TASKS=tasks, USE_TZ=use_tz)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    django_project.write({"shop/tasks.py": TASKS})
    configure()


def run(program: str, status: int = 0) -> str:
    return django_project.run(django_6_python(), "-c", SETUP + program, status=status)


def test_results_and_signals_follow_a_task() -> None:
    run("""
seen = []
def receive(task_result, **_):
    seen.append(task_result.status)
for each in (signals.task_enqueued, signals.task_started, signals.task_finished):
    each.connect(receive)

result = add.using(priority=5, queue_name="safe").enqueue(1, b=2)
result.refresh()
assert (result.status, result.attempts, result.started_at) == ("READY", 0, None)
app.recover()
result = add.get_result(result.id)
assert (result.status, result.return_value, result.errors, result.attempts) == ("SUCCESSFUL", {"sum": 3}, [], 1)
assert (result.args, result.kwargs, result.task.priority, result.task.queue_name) == ([1], {"b": 2}, 5, "safe")
assert result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at <= timezone.now()
assert seen == ["READY", "RUNNING", "SUCCESSFUL"], seen

results = [asyncio.run(add_async.aenqueue(1, 2)), large.enqueue(), mail.enqueue()]
app.recover()
values = [asyncio.run(default_task_backend.aget_result(each.id)).return_value for each in results]
assert values == [3, "x" * 100_000, [1, "RUNNING", results[2].id]]

journal.admin.Admin(app.journal).erase("tasks.default.safe", result.id, actor="test", reason="test")
for unknown in ("unknown", "", 7, result.id):
    assert raises(TaskResultDoesNotExist, add.get_result, unknown)
""")


def test_task_that_raises_fails_once_with_its_error() -> None:
    run("""
tracked = []
app.on_error(lambda error, job: tracked.append(type(error)))
results = [fail.enqueue(), fail.using(queue_name="safe").enqueue(exits=True), unstorable.enqueue()]
assert app.recover().failed == 3
for result in results:
    result.refresh()
assert [(each.status, len(each.errors)) for each in results] == [("FAILED", 1)] * 3
assert [each.errors[0].exception_class for each in results] == [ValueError, SystemExit, TypeError]
assert set(tracked) == {ValueError, SystemExit, TypeError}
traceback = results[0].errors[0].traceback
assert "in fail" in traceback and "no such order" in traceback and "hunter22" not in traceback, traceback
assert notes() == ["failing"] * 2
""")


@pytest.mark.parametrize("use_tz, queues", [(True, ["default"]), (False, [])])
def test_priority_and_run_after_decide_the_order(use_tz: bool, queues: list[str]) -> None:
    configure(use_tz=use_tz, QUEUES=queues, OPTIONS={})
    run("""
import time
clock = journal.testing.ManualClock(time.time_ns())
with app.override("other.journal", clock=clock, replay=True):
    run_after = timezone.now() + datetime.timedelta(hours=1)
    with transaction.atomic():
        late = add.using(run_after=run_after, priority=100).enqueue(4)
    for number, priority in [(3, -100), (2, 0), (1, 50)]:
        add.using(priority=priority).enqueue(number)
    clock.advance(3000)
    app.recover()
    late = add.get_result(late.id)
    assert (notes(), late.status, late.task.run_after) == (["1", "2", "3"], "READY", run_after)
    clock.advance(1000)
    app.recover()
    assert notes() == ["1", "2", "3", "4"]
""")


def test_task_whose_run_after_has_passed_waits_for_the_confirmation_of_a_restore() -> None:
    run("""
app.journal.backup("restored.journal")
with app.override("restored.journal"):
    overdue = add.using(run_after=timezone.now() - datetime.timedelta(days=1))
    overdue.enqueue(1)
    with transaction.atomic():
        overdue.enqueue(2)
    assert [job.status for job in app.jobs()] == ["pending"] * 2
    app.recover()
    assert [(job.reason, job.due_at) for job in app.jobs()] == [("restored", None)] * 2
    app.journal.confirm_restored(without_logs=True)
    app.recover()
    assert sorted(notes()) == ["1", "2"]
""")


@needs_signals
def test_killed_task_is_parked_unless_its_queue_is_repeatable() -> None:
    die = 'os.environ["DIE"] = "1"; app.recover()'
    run(f"mail.enqueue(); {die}", status=-9)
    run(f'mail.using(queue_name="safe").enqueue(); {die}', status=-9)
    run("""
app.recover()
once, repeatable = app.jobs()
assert (once.reason, repeatable.status, notes()) == ("uncertain", "completed", ["mail"] * 3)
assert mail.get_result(repeatable.id).return_value[0] == 2
result = mail.get_result(once.id)
assert (result.status, result.errors[0].exception_class) == ("FAILED", journal.JobParkedError)

journal.admin.Admin(app.journal).resolve(once.key, journal.Accepted("sent"), actor="test", reason="it arrived")
app.recover()
result.refresh()
assert (result.return_value, notes()) == ("sent", ["mail"] * 3)
""")


def test_local_journal_enqueues_after_the_commit() -> None:
    run(TRANSACTIONS)
    assert run("app.recover(); print(*notes())") == "1\n"


def test_postgres_journal_enqueues_with_the_commit(postgres_server: str, postgres_url: str) -> None:
    configure(postgres_url, postgres_database(postgres_server))
    run(TRANSACTIONS)
    assert run("app.recover(); print(*notes())") == "1 3\n"


def test_task_that_could_not_run_is_refused_at_the_call() -> None:
    run("""
import shop.tasks
with transaction.atomic():
    assert raises(TypeError, add.enqueue, object())
    assert raises(ValueError, add.enqueue, float("nan"))
    del shop.tasks.add
    assert raises(InvalidTask, add.enqueue, 1)
assert list(app.jobs()) == []
""")


PLANTED = 'open("imported", "w").close()\nfrom django.tasks import task\n@task\ndef wipe(): ...'


def test_module_that_a_stored_job_names_is_not_imported() -> None:
    django_project.write({"shop/planted.py": PLANTED})
    run("""
call = {"task": "shop.planted.wipe", "args": [], "kwargs": {}, "backend": "default", "queue": "default"}
call |= {"priority": 0, "run_after": None, "is_repeatable": False}
default_task_backend._handlers["default"].submit(call, id="1")
assert app.recover().completed == 0
assert raises(InvalidTask, default_task_backend.get_result, "1")
""")
    assert not Path("imported").exists()


@needs_signals
def test_module_that_a_stored_error_names_is_not_imported() -> None:
    django_project.write({"shop/planted.py": PLANTED})
    run('mail.enqueue(); os.environ["DIE"] = "1"; app.recover()', status=-9)
    run("""
app.recover()
(job,) = app.jobs()
outcome = {"__task_error__": {"exception_class_path": "shop.planted.Error", "traceback": ""}}
journal.admin.Admin(app.journal).resolve(job.key, journal.Accepted(outcome), actor="test", reason="test")
assert raises(ValueError, lambda: mail.get_result(job.id).errors[0].exception_class)
""")
    assert not Path("imported").exists()


def test_task_is_refused_unless_its_module_is_imported_at_startup() -> None:
    django_project.write({"shop/planted.py": PLANTED})
    enqueue = "from shop.planted import wipe; wipe.enqueue()"
    assert "import its module in the tasks.py" in run(enqueue, status=1)
    django_project.write({"shop/tasks.py": TASKS + "import shop.planted"})
    run(enqueue)
    assert "1 completed" in django_project.run(django_6_python(), "manage.py", "journal_worker", "--once")


def test_worker_without_the_task_leaves_it_for_newer_code() -> None:
    run("""
import shop.tasks
clock = journal.testing.ManualClock()
with app.override("other.journal", clock=clock):
    result = add.enqueue(1)
    del shop.tasks.add
    assert app.recover().waiting == 1
    shop.tasks.add = add
    journal.testing.fast_forward(app, clock)
    assert add.get_result(result.id).return_value == {"sum": 1}
""")


@pytest.mark.parametrize("options", [{"REPEATABLE": []}, {"REPEATABLE_QUEUES": ["typo"]}, {"DATABASE": "typo"}])
def test_invalid_option_is_rejected_at_startup(options: dict[str, Any]) -> None:
    configure(OPTIONS=options)
    assert "ImproperlyConfigured: settings.TASKS['default']" in run("", status=1)


def test_tasks_of_a_projects_tests_stay_out_of_the_real_journal() -> None:
    tests = """
from django.test import TransactionTestCase
from shop.tasks import add

class Orders(TransactionTestCase):
    def test_enqueue(self):
        assert add.get_result(add.enqueue(1).id).status == "READY"
"""
    django_project.write({"shop/tests.py": tests})
    django_project.run(django_6_python(), "manage.py", "test")
    assert not Path("shop.journal").exists()


@needs_signals
def test_worker_command_runs_only_the_chosen_queue() -> None:
    command = [
        django_6_python(),
        "manage.py",
        "journal_worker",
        "--handler",
        "tasks.default.safe",
        "--concurrency",
        "2",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as worker:
        try:
            assert worker.stdout is not None
            assert b"running the jobs" in worker.stdout.readline()
            run("""
import time
other, chosen = add.enqueue(1), add.using(queue_name="safe").enqueue(2)
deadline = time.monotonic() + 60
while not chosen.is_finished and time.monotonic() < deadline:
    time.sleep(0.05)
    chosen.refresh()
assert (chosen.return_value, add.get_result(other.id).status) == ({"sum": 2}, "READY")
""")
        finally:
            worker.terminate()
    assert worker.returncode == 0
