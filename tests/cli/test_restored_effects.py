"""Deciding the effects that a restore leaves, with the commands that `journal status` prints."""

import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import journal
from journal import App
from journal.admin import Admin
from tests.support.cli import json_logger, run
from tests.support.restored_payouts import JOB_WORDS, RestoredPayouts

pytestmark = pytest.mark.slow

ORDERS = [("x", "x"), ("b", "b"), ("c", "c")]


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def copy(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    return str(request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "copy")


@pytest.fixture
def app(tmp_path: Path, copy: str) -> Iterator[App]:
    with journal.open(tmp_path / "live") as j:
        j.backup(tmp_path / "backup")
    journal.restore(tmp_path / "backup", copy)
    with closing(App(tmp_path / "live", grace=0, logger=json_logger(tmp_path / "old.log"))) as app:
        yield app


@contextmanager
def confirmed(app: App, copy: str, *logs: Path) -> Iterator[None]:
    with app.override(copy):
        app.journal.confirm_restored(logs=logs, without_logs=not logs)
        yield


def run_printed(copy: str, option: str) -> str:
    (line,) = (line for line in run("status", copy).stdout.splitlines() if option in line)
    line = line.replace("RESULT", "null")
    words = shlex.split(line)[1:]
    words[2 if words[0] == "store" else 1] = copy  # A printed URL has no credentials.
    result = run(*words)
    assert result.exit_code == 0, result.output
    return result.stdout


def test_each_job_continues_with_its_own_found_result(app: App, copy: str) -> None:
    @app.effect
    def mail(order: str) -> str:
        return "sent again"

    mail.reconcile(lambda order: f"mail-{order}")

    @app.handler
    def notify(order: str) -> str:
        return mail(order)

    with confirmed(app, copy):
        notify.submit_all(ORDERS)
        app.recover()
    assert run("resolve", copy, "x", "--as-found", "--reason", "checked").exit_code == 0
    assert 'found "mail-b"' in run_printed(copy, "--dry-run")
    assert "resolved 2 effects" in run_printed(copy, "--as-found")
    with app.override(copy):
        app.recover()
        assert [notify.job(order).result(timeout=0) for order in "xbc"] == ["mail-x", "mail-b", "mail-c"]


def test_effects_without_a_name_are_counted_until_redone_and_decided_together(
    app: App, copy: str, tmp_path: Path
) -> None:
    sent = []

    def send_all() -> None:
        for key in "xbc":
            app.journal.effect(key, run=lambda: sent.append("mail"))

    send_all()
    with app.override(copy):
        app.journal.confirm_restored(logs=[tmp_path / "old.log"])
    assert "have not been redone: 3." in run("status", copy).stdout
    with app.override(copy):
        send_all()
    assert "redone" not in run("status", copy).stdout
    assert "no found result" in run("resolve", copy, "x", "--as-found", "--reason", "checked").stderr
    assert "resolved 3 effects" in run_printed(copy, "--accepted")
    with app.override(copy):
        send_all()
    assert (len(sent), run("status", copy).exit_code) == (3, 0)


def test_twelve_payouts_are_settled_with_two_printed_commands(copy: str, tmp_path: Path) -> None:
    payouts = RestoredPayouts(tmp_path, copy)
    assert run("store", "confirm-restored", copy, "--logs", payouts.log, "--reason", "restored").exit_code == 0
    with journal.open(copy) as j:
        assert payouts.recover(j).stopped

    run_printed(copy, "--pass-logged")
    assert "--pass-logged" not in run("status", copy).stdout
    with journal.open(copy) as j:
        assert not payouts.recover(j).stopped
    assert "resolved 36 effects" in run_printed(copy, "--accepted")

    assert run("status", copy).exit_code == 0
    assert len(payouts.sent) == 36


def test_commands_do_not_mention_jobs_if_the_journal_has_none(tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    payouts = RestoredPayouts(tmp_path, copy)
    output = run("status", copy).output
    output += run("store", "confirm-restored", copy, "--logs", payouts.log, "--reason", "restored").output
    with journal.open(copy) as j:
        payouts.recover(j)

    output += run("status", copy).output
    output += run("show", copy, "unknown").output
    output += run("resolve", copy, "--dry-run").output
    for target in ("unknown", '["unknown",1]', '["transfer","payout-0"]'):
        output += run("resolve", copy, target, "--not-performed", "undone", "--reason", "checked").output

    assert JOB_WORDS.findall(output) == []
    assert "was recorded as not performed" in output
    assert "journal retry --consumer" in run("retry", copy, "payout-0", "--reason", "fixed").stderr
    assert "journal retry --consumer" in run("retry", copy, "--all", "--reason", "fixed").stderr


def test_pass_logged_is_not_offered_for_the_effect_of_a_job(app: App, copy: str, tmp_path: Path) -> None:
    @app.effect
    def mail(order: str) -> str:
        return "sent"

    @app.handler
    def notify(order: str) -> str:
        return mail(order)

    notify.submit_all(ORDERS)
    app.recover()
    with confirmed(app, copy, tmp_path / "old.log"):
        notify.submit_all(ORDERS)
        app.recover()

    output = run("status", copy).stdout
    assert "the effect succeeded" in output
    assert "--pass-logged" not in output


def test_erased_result_cannot_be_accepted(app: App, copy: str) -> None:
    with confirmed(app, copy):
        app.journal.effect("x", run=lambda: "sent", reconcile=lambda: "found")
        Admin(app.journal).erase_effect("x", actor="ann", reason="request")
    assert "no found result" in run("resolve", copy, "x", "--as-found", "--reason", "checked").stderr


def test_status_shows_the_window_until_it_ends(app: App, copy: str) -> None:
    with app.override(copy):
        app.journal.confirm_restored(without_logs=True)
    assert "new effects look up first" in run("status", copy).stdout
    with app.override(copy):
        app.journal.confirm_restored(without_logs=True, look_up_for=0)
    assert "look up first" not in run("status", copy).stdout
