"""Deciding the effects that a restore leaves, with the commands that `journal status` prints."""

import shlex
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Literal

import pytest
from typer.testing import CliRunner

import journal
from journal import App
from journal.admin import Admin
from journal.cli.app import app as cli
from tests.support.cli import json_logger, run
from tests.support.restores import Shop, hold_refund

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
        app.journal.confirm_restored(logs=logs)
        yield


def run_printed(copy: str, option: str, job_id: str = "7") -> str:
    (line,) = (line for line in run("status", copy).stdout.splitlines() if option in line)
    line = line.replace("RESULT", "null").replace("JOB_ID", job_id)
    _, command, _, *options = shlex.split(line)  # A printed URL has no credentials.
    result = run(command, copy, *options)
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


@pytest.mark.parametrize("on_uncertain", ["park", "continue"])
def test_printed_command_releases_only_one_of_the_calls_with_changed_arguments(
    on_uncertain: Literal["park", "continue"], app: App, copy: str, tmp_path: Path
) -> None:
    paid = []

    @app.step
    def new_id() -> str:
        return uuid.uuid4().hex

    @app.effect(on_uncertain=on_uncertain)
    def pay(reference: str) -> None:
        paid.append(reference)

    @app.handler
    def checkout(_order: str) -> None:
        pay(new_id())

    checkout.submit_all(ORDERS)
    app.recover()
    with confirmed(app, copy, tmp_path / "old.log"):
        checkout.submit_all(ORDERS)
        app.recover()
        assert len(paid) == 3
    job_id, _ = ORDERS[0]
    run_printed(copy, "--not-performed", job_id)
    with app.override(copy):
        app.recover()
    assert len(paid) == 4


def test_erased_result_cannot_be_accepted(app: App, copy: str) -> None:
    with confirmed(app, copy):
        app.journal.effect("x", run=lambda: "sent", reconcile=lambda _: "found")
        Admin(app.journal).erase_effect("x", actor="ann", reason="request")
    assert "no found result" in run("resolve", copy, "x", "--as-found", "--reason", "checked").stderr


def test_status_shows_the_window_until_it_ends(app: App, copy: str) -> None:
    with app.override(copy):
        app.journal.confirm_restored()
    assert "new effects look up first" in run("status", copy).stdout
    with app.override(copy):
        app.journal.confirm_restored(look_up_for=0)
    assert "look up first" not in run("status", copy).stdout


@pytest.mark.parametrize("has_cleanup", [False, True])
@pytest.mark.parametrize(
    "commands, status, refunds, later_refunds",
    [
        (["--not-performed"], "completed", 1, 1),
        (["journal cancel", "--not-performed"], "cancelled", 0, 1),
        (["--accepted"], "completed", 0, 0),
    ],
    ids=["run", "decline", "accept"],
)
def test_held_call_is_decided_with_the_printed_commands(
    tmp_path: Path, copy: str, *, commands: list[str], status: str, refunds: int, later_refunds: int, has_cleanup: bool
) -> None:
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [copy])
        refund = hold_refund(shop, has_cleanup=has_cleanup)
    for command in commands:
        run_printed(copy, command)
        with shop.app.override(copy):
            shop.app.recover()

    assert (run("status", copy).exit_code, shop.sent.count("refund")) == (0, refunds)
    with shop.app.override(copy):
        assert [job.status for job in shop.app.jobs()] == [status]
        refund("7")
    assert shop.sent.count("refund") == later_refunds


@pytest.mark.parametrize("has_cleanup", [False, True])
@pytest.mark.parametrize("options", [["7", "--not-performed", "was held"], []], ids=["option", "prompt"])
def test_resolve_does_not_offer_to_send_a_declined_call(tmp_path: Path, options: list[str], has_cleanup: bool) -> None:
    copy = str(tmp_path / "copy")
    with ExitStack() as stack:
        shop = Shop(tmp_path, stack, [copy])
        hold_refund(shop, has_cleanup=has_cleanup)
    assert run("cancel", copy, "7", "--reason", "declined").exit_code == 0
    with shop.app.override(copy):
        shop.app.recover()

    result = CliRunner().invoke(cli, ["resolve", copy, *options, "--reason", "declined"], input="no\n")

    assert result.exit_code == 0, result.output
    assert "resend" not in result.output.lower()
    assert ("cancelled job's cleanup" if has_cleanup else "has declined it") in result.output
    if options:
        assert ("runs again" in result.output) == has_cleanup
