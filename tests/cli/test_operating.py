"""The commands that operate an app."""

import contextlib
import json
import logging
import re
import shlex
from collections.abc import Callable
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from journal import Accepted, App
from journal.admin import Admin
from journal.cli.app import app
from journal.errors import EffectConflictError
from tests.support.apps import by_order
from tests.support.cli import LogFile, run, run_json
from tests.support.mailer import BY, Mailer

Command = Callable[..., Result]


@pytest.fixture
def command(mailer: Mailer, monkeypatch: pytest.MonkeyPatch) -> Command:
    """Return a function that runs a command line on the app's journal, and checks its exit status."""
    monkeypatch.setenv("JOURNAL_URL", str(mailer.location))

    def invoke(line: str, status: int = 0, answers: str = "") -> Result:
        mailer.app.close()
        result = CliRunner().invoke(app, shlex.split(line), input=answers, catch_exceptions=False)
        assert result.exit_code == status, result.output
        return result

    return invoke


def test_uncertain_mails_are_found_and_resent_in_bulk(mailer: Mailer, command: Command) -> None:
    mailer.run("order-7", "mail:bob", "mail:eve", "letter:bob", failure=TimeoutError)
    assert 'order-7  mail(to="eve", text="hello")' in command("status", 1).stdout
    assert "job parked" in command("show order-7").stdout
    assert "order-7" in command("show \"('mail', 'bob')\"").stdout
    assert len(command("effects --prefix mail --json").stdout.splitlines()) == 2
    resend = "resolve --all --name mail --not-performed lost --resend --reason checked --json"
    assert len(command(f"{resend} --dry-run").stdout.splitlines()) == 2
    mailer.recover()
    assert len(mailer.attempts) == 3
    assert "happens twice" in command(resend).stderr
    mailer.recover()
    assert sorted(mailer.attempts[3:]) == ["bob", "eve"]


def test_effect_is_selected_by_its_job_and_call(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:bob", "mail:eve", "secret:bob", failure=TimeoutError)
    choices = command("resolve a --name mail --uncertain --reason r", 2).stderr.partition("one of: ")[2]
    assert shlex.split(choices) == ['mail(to="bob", text="hello")', 'mail(to="eve", text="hello")']

    command(f"resolve a --name {shlex.quote(shlex.split(choices)[1])} --accepted '\"m-1\"' --reason r")
    command("resolve a --name secret --uncertain --reason r")
    assert [effect.record.key for effect in mailer.admin.attention()] == [("mail", "bob")]
    command("resolve a --uncertain --reason r")

    assert re.search(r'mail\(to="eve", text="hello"\) +accepted .* a', command("effects").stdout)
    command(f"erase a --effect {shlex.quote(shlex.split(choices)[1])} --reason r")
    assert "m-1" not in mailer.content()


def test_effect_that_did_not_happen_is_accepted_only_at_its_position(mailer: Mailer, command: Command) -> None:
    job = mailer.run("a", "letter:bob", failure=ConnectionRefusedError)
    mailer.recover(1, ConnectionRefusedError)
    accept = "resolve a --accepted '\"by hand\"' --reason r"

    refusal = command(accept, 2).stderr
    assert "WITHOUT RUNNING IT; use `journal retry`" in refusal
    assert job.info().status == "parked"

    command(f"{accept} --at {refusal.split()[-1]}")
    assert "perform it by hand" in command("resolve a --not-performed mistake --reason r", 2).stderr


def test_answer_about_an_earlier_attempt_is_not_applied_to_a_resent_effect(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:bob", "mail:eve", failure=TimeoutError)
    resend = """resolve 'mail(to="bob", text="hello")' --not-performed lost --resend --reason r"""
    command(resend)
    mailer.recover(1, TimeoutError)
    assert "sent again" in command("status", 1).stdout

    refusal = command(resend, 2).stderr
    assert "SENT AGAIN" in command('resolve --prefix \'["mail", "bob"]\' --reason r', 1, answers="no\ny\n").stderr
    assert "resolved 1 effect" in command("resolve --all --name mail --accepted '\"m\"' --reason r", 1).stdout
    (left,) = mailer.admin.attention()
    assert mailer.admin.resolve_all("mail", [left.record.position], Accepted("m"), **BY).skipped == 1
    with pytest.raises(EffectConflictError, match="sent again"):
        mailer.admin.resolve(left.record.key, Accepted("m"), **BY)

    command(f"{resend} --at {refusal.split()[-1]}")
    mailer.recover()
    assert mailer.attempts == ["bob", "eve", "bob", "bob"]


def test_interactive_resolution_asks_about_each_effect(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:a", "mail:b", "mail:c", "mail:d", failure=TimeoutError)
    command("resolve --reason checked", answers='what\nyes\n"m-1"\nno\ny\nunknown\n\n')
    mailer.recover()
    assert [record.proof for record in mailer.app.journal.effects()] == ["m-1", "hello", None, None]
    assert [effect.record.key for effect in mailer.admin.attention()] == [("mail", "d")]


def test_job_commands_change_jobs_and_pass_the_audit(mailer: Mailer, command: Command, tmp_path: Path) -> None:
    log = tmp_path / "service.log"
    handler, logger = logging.StreamHandler(LogFile(log)), logging.Logger("journal")  # noqa: LOG001 - not shared
    handler.setFormatter(logging.Formatter(logging.BASIC_FORMAT))
    logger.addHandler(handler)
    options = f"--reason checked --actor ann --json --log '{log}'"
    with mailer.app.override(mailer.location, logger=logger):
        job = mailer.run("a", "mail:bob", "wait:approval", "wait:reply", failure=ConnectionRefusedError)
        mailer.recover(1, ConnectionRefusedError)
        mailer.submit("b")
        command(f"retry b {options}", 1)
        assert json.loads(command(f"cancel b --at 0 {options}").stdout)["status"] == "cancelled"
        command(f"retry --all {options}")
        command(f"deliver a approval true {options}")
        mailer.recover()
        mailer.recover(60)
        assert job.result(0) == "hello"
    command(f"erase a {options}")
    command("store vacuum")
    assert json.loads(command("jobs --status completed --json").stdout)["reason"] == "erased"
    assert log.read_text().count('"actor": "ann", "reason": "checked"') == 5
    command(f"audit logs '{log}'")
    log.write_text(log.read_text().replace("job_parked", "omitted"))
    assert "missing log line job_parked for a" in command(f"audit logs '{log}'", 1).stdout


def test_invalid_command_changes_nothing(mailer: Mailer, command: Command) -> None:
    mailer.app.handler(name="copy")(by_order).submit(1, id="a")
    mailer.run("a", "mail:bob", "secret:bob", "letter:bob", failure=TimeoutError)
    before = mailer.content()
    for line, message in {
        "cancel b": "no job has the ID b",
        "cancel a": "--handler",
        "cancel a --handler fulfil --at 1": "expected 1",
        "retire fulfill": "copy, fulfil",
        "erase a --stream orders": "exactly one",
        "resolve --uncertain": "--all",
        "resolve --all --uncertain": "--all needs --name",
        "resolve b --uncertain": "no effect matches b",
        """resolve '["secret","bob"]' --not-performed lost --resend""": "not all stored",
    }.items():
        assert message in command(f"{line} --reason checked", 2).stderr
    assert mailer.content() == before


def test_status_reports_due_jobs_without_a_worker(mailer: Mailer, command: Command) -> None:
    mailer.submit("a")
    assert "'fulfil' has due jobs but no worker" in command("status").stdout
    mailer.recover()
    assert "no worker" not in command("status").stdout


def test_retire_cancels_the_backlog(mailer: Mailer, command: Command) -> None:
    mailer.submit("a")
    assert json.loads(command("status --json").stdout)["pending"] == 1
    assert json.loads(command("retire fulfil --reason removed --json").stdout) == {"cancelled": 1}
    assert json.loads(command("status --json").stdout)["handlers"] == []


def test_path_overrides_the_environment(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_URL", "elsewhere")
    (status,) = run_json("status", path)
    assert status["uncertain"] == 2


def test_new_directory_overrides_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_URL", str(tmp_path / "elsewhere"))
    assert run("store", "migrate", "--create", tmp_path / "new").exit_code == 0
    assert run("status", tmp_path / "new").exit_code == 0


def test_show_finds_an_operation_without_a_handler(path: Path) -> None:
    assert '{"order":2}' in run("show", path, "order-2").stdout


def test_bulk_resend_skips_an_effect_whose_result_was_rejected(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:eve", failure=TimeoutError)
    mailer.result = object()
    mailer.run("b", "letter:bob")
    command("resolve --all --name mail --not-performed lost --resend --reason checked")
    result = command("resolve --all --name letter --not-performed lost --resend --reason checked", 1)
    mailer.recover()
    assert mailer.attempts == ["eve", "bob", "eve"]
    assert "resolve it as accepted" in result.stderr


def test_resolve_never_offers_what_would_be_refused(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:eve", "secret:eve", failure=TimeoutError)
    mailer.result = object()
    mailer.run("b", "letter:bob")

    preview = command("resolve --all --name secret --not-performed lost --resend --dry-run --json")
    assert preview.stdout == ""
    assert "not all stored" in preview.stderr
    asked = command("resolve --reason checked", answers="no\nskip\nskip\nno\n").stderr
    assert (asked.count("(yes, unknown, skip)"), asked.count("happens twice"), "Resend it?" in asked) == (2, 2, False)


def test_connection_string_is_rejected_without_its_password(path: Path) -> None:
    result = CliRunner().invoke(app, ["store", "move", str(path), "host=db password=SECRET"])
    assert "connection string" in result.stderr
    assert "SECRET" not in result.output


def test_job_of_a_retired_handler_can_be_erased(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "mail:bob", "wait:approval")
    mailer.text = "other customer"
    mailer.run("b", "mail:eve")
    command("retire fulfil --reason removed")
    assert "--handler" in command("erase a --reason request", 2).stderr
    command("erase a --handler unknown --reason request", 2)
    command("erase a --handler fulfil --reason request")
    content = command("log --json").stdout
    assert "hello" not in content
    assert "other customer" in content


def test_mistaken_command_names_the_next_step(mailer: Mailer, command: Command) -> None:
    mailer.run("a", "letter:bob", failure=TimeoutError)
    mailer.run("b", "secret:eve", "wait:approval", failure=TimeoutError)
    for line, status, message in [
        ("retry a", 0, "journal resolve"),
        ("deliver b approve", 0, "waiting for 'approval'"),
        ("resolve --all --name secret --not-performed lost", 0, "until the application"),
    ]:
        assert message in command(f"{line} --reason checked", status).stderr


@pytest.mark.parametrize(
    "arguments, answers",
    [
        (['["mail","lost"]', "--accepted", '"7"'], ""),
        (["--all", "--name=mail", "--accepted", '"7"'], ""),
        ([], 'yes\n"7"\n'),
    ],
    ids=["key", "all", "interactive"],
)
def test_result_of_the_wrong_type_can_be_corrected(tmp_path: Path, arguments: list[str], answers: str) -> None:
    shop, resolve = App(tmp_path / "shop"), ["resolve", str(tmp_path / "shop"), "--reason", "ticket 12"]

    @shop.effect(once_per=lambda address: address)
    def mail(address: str) -> str:
        raise TimeoutError

    @shop.handler
    def welcome(address: str) -> str:
        return mail(address)

    with contextlib.closing(shop):
        job = welcome.submit("lost", id="a")
        for options, typed in (["a", "--accepted", "7"], ""), (arguments, answers):
            shop.recover()
            status = Admin(shop.journal).status()
            assert (status.to_retry, status.uncertain) == (0, 1)
            shop.close()
            result = CliRunner().invoke(app, [*resolve, *options], input=typed)
            assert result.exit_code == 0, result.output
        shop.recover()

        assert job.info().result == "7"


def test_cancel_lets_a_job_clean_up_unless_it_is_forced(mailer: Mailer, command: Command) -> None:
    @mailer.app.handler(cleanup=[])
    def pay(_: int) -> None:
        mailer.app.wait_for("approval")

    pay.submit_all([("a", 0), ("b", 0)])
    mailer.recover()

    assert "is cleaning up" in command("cancel a --reason left").stdout
    assert "yet to finish its cleanup" in command("show a").stdout
    assert "pass --force" in command("cancel a --reason left", 1).stderr
    assert "is cancelled" in command("cancel a --force --reason left").stdout
    command("cancel --all --force --reason left")
    assert pay.job("b").info().status == "cancelled"


def test_failed_job_is_listed_and_shown_with_its_traceback(mailer: Mailer, command: Command) -> None:
    @mailer.app.handler(permanent=ValueError)
    def pay(_: int) -> None:
        raise ValueError("invalid IBAN")

    pay.submit(0, id="a")
    mailer.recover()

    assert "invalid IBAN" in command("jobs --status failed").stdout
    assert "Traceback" in command("show a").stdout
    assert "job failed" in command("show a").stdout
