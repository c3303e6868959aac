"""The commands that resolve and erase effects."""

import contextlib
import json
import shlex
from pathlib import Path

import pytest
from typer.testing import CliRunner

from journal import Accepted, Intent
from journal.cli.app import app
from journal.errors import EffectConflictError, EffectUnresolvedError
from tests.support.cli import Command, json_logger, run, run_json
from tests.support.incident import Invoices
from tests.support.operators import BY
from tests.support.stubs import Stub


def only_group(invoices: Invoices) -> str:
    """Return the ID of the group to which all uncertain effects belong."""
    (group,) = {effect.group for effect in invoices.admin.attention()}
    return group


@pytest.mark.slow
def test_uncertain_charges_are_found_and_resent_in_bulk(invoices: Invoices, command: Command) -> None:
    invoices.fail("in-1", "in-2")
    group = only_group(invoices)
    invoices.fail("in-3", failure=OSError)
    assert '["charge","in-2"]' in command("status").stdout
    assert 'op_id "in-1"' in command("show \"('charge', 'in-1')\"").stdout
    resend = f"resolve --all --group {group} --not-performed lost --resend --reason checked --json"

    assert len(command(f"{resend} --dry-run").stdout.splitlines()) == 2
    invoices.recover()
    assert invoices.charges == []

    assert "will happen twice" in command(resend).stderr
    invoices.recover()
    assert invoices.charges == ["in-1", "in-2"]
    assert "no uncertain effect matches" in command(resend, 1).stderr


@pytest.mark.slow
def test_prefix_records_unknown_outcomes_without_a_group(invoices: Invoices, command: Command) -> None:
    invoices.fail("in-1")
    invoices.fail("in-2", failure=OSError)
    invoices.fail("other")
    resolve = "resolve --all --reason old"

    assert "--all needs --group" in command(f"{resolve} --uncertain", 2).stderr
    assert "--all needs --group" in command(f"{resolve} --prefix '[]' --uncertain", 2).stderr
    assert "--all needs --group" in command(f"{resolve} --prefix charge --not-performed lost", 2).stderr
    assert "resolved 1 effect" in command(f"""{resolve} --prefix '["charge","other"]' --uncertain""").stdout
    assert "resolved 2 effects" in command(f"{resolve} --prefix charge --uncertain").stdout


def test_plain_prefix_selects_tuple_keys_unless_a_string_key_has_it(invoices: Invoices, command: Command) -> None:
    invoices.fail("in-1", "in-2")
    assert len(command("effects --prefix charge --json").stdout.splitlines()) == 2

    invoices.j.effect("chargeback", run=lambda: None)
    result = command("effects --prefix charge --json")

    assert json.loads(result.stdout)["key"] == "chargeback"
    assert "only string keys are selected" in result.stderr


@pytest.mark.slow
def test_effect_is_selected_by_its_event_unless_that_has_several(invoices: Invoices, command: Command) -> None:
    invoices.submit("a")
    intents = [
        Intent(key, run=Stub(TimeoutError()), idempotent=False, on_uncertain="continue") for key in ("letter", "mail")
    ]
    for _ in range(3):
        invoices.j.recover("remind", intents=lambda _: intents)

    choices = command("resolve a --uncertain --reason r", 2).stderr.rpartition(": ")[2]
    assert shlex.split(choices) == ["letter", "mail"]

    command("resolve mail --accepted null --reason r")
    assert [effect.record.key for effect in invoices.admin.attention()] == ["letter"]
    command("resolve a --uncertain --reason r")
    assert invoices.admin.attention() == []


@pytest.mark.slow
def test_resolution_about_an_earlier_attempt_is_not_applied_to_a_resent_effect(
    invoices: Invoices, command: Command
) -> None:
    invoices.fail("in-1", "in-2")
    resend = "resolve in-1 --not-performed lost --resend --reason r"
    command(resend)
    invoices.fail("in-3")  # The resent charge times out too.
    assert "sent again" in command("status", 1).stdout

    refusal = command(resend, 2).stderr
    assert "SENT AGAIN" in command('resolve --prefix \'["charge", "in-1"]\' --reason r', 1, answers="no\ny\n").stderr
    groups = {effect.op_id: effect.group for effect in invoices.admin.attention()}  # Only "in-1" hasn't continued.
    accept_all = "resolve --all --accepted null --reason r --group"
    assert "SENT AGAIN" in command(f"{accept_all} {groups['in-1']}", 1).stderr
    assert "resolved 2 effects" in command(f"{accept_all} {groups['in-2']}").stdout
    (left,) = invoices.admin.attention()
    assert invoices.admin.resolve_all([left.record.position], Accepted("m"), **BY).unchanged == 1
    with pytest.raises(EffectConflictError, match="sent again"):
        invoices.admin.resolve(left.record.key, Accepted("m"), **BY)

    command(f"{resend} --at {refusal.split()[-1]}")
    invoices.recover()
    assert invoices.charges == ["in-1"]


@pytest.mark.slow
def test_interactive_resolution_asks_about_each_effect(invoices: Invoices, command: Command) -> None:
    invoices.fail("a", "b", "c", "d")

    command("resolve --reason checked", answers='what\nyes\n"by hand"\nno\ny\nunknown\n\n')

    invoices.recover()
    assert [record.proof for record in invoices.j.effects()] == ["by hand", "ch-1", None, None]
    assert [effect.record.key for effect in invoices.admin.attention()] == [("charge", "d")]


@pytest.mark.slow
def test_commands_log_their_changes_and_pass_the_audit(invoices: Invoices, command: Command, tmp_path: Path) -> None:
    log = tmp_path / "service.log"
    with contextlib.closing(Invoices(invoices.location, logger=json_logger(log))) as service:
        service.fail("a")
    options = f"--reason checked --actor ann --json --log '{log}'"

    command(f"""resolve a --accepted '"private"' {options}""")
    assert "private" in command("log --json").stdout
    command(f"""erase --effect '["charge","a"]' {options}""")
    command("store vacuum")

    assert "private" not in command("log --json").stdout
    assert log.read_text().count('"actor": "ann", "reason": "checked"') == 2
    command(f"audit logs '{log}'")
    log.write_text(log.read_text().replace("effect_uncertain", "omitted"))
    assert "missing log line effect_uncertain" in command(f"audit logs '{log}'", 1).stdout


def test_path_overrides_the_environment(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_URL", "elsewhere")
    (status,) = run_json("status", path)
    assert status["uncertain"] == 2


def test_new_directory_overrides_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("JOURNAL_URL", str(tmp_path / "elsewhere"))
    assert run("init", tmp_path / "new").exit_code == 0
    assert run("status", tmp_path / "new").exit_code == 0


def test_show_finds_an_event_without_effects(path: Path) -> None:
    assert '{"order":2}' in run("show", path, "order-2").stdout


def test_bulk_resend_skips_an_effect_whose_result_was_rejected(invoices: Invoices, command: Command) -> None:
    invoices.result = object()
    invoices.submit("a")
    invoices.recover()

    result = command(f"resolve --all --group {only_group(invoices)} --not-performed lost --resend --reason checked", 1)

    invoices.recover()
    assert invoices.charges == ["a"]
    assert "Resolve it as accepted" in result.stderr


def test_resolve_never_offers_what_would_be_refused(invoices: Invoices, command: Command) -> None:
    invoices.result = object()
    invoices.submit("a")
    invoices.recover()
    preview = command(f"resolve --all --group {only_group(invoices)} --not-performed lost --resend --dry-run --json")
    assert preview.stdout == ""
    with pytest.raises(EffectUnresolvedError):  # No consumer could resend this one.
        invoices.j.effect(("mail", "a"), run=Stub(TimeoutError()), grace=0)

    asked = command("resolve --reason checked", answers="no\nlater\nno\n").stderr

    assert asked.count("(yes, unknown, later)") == 2
    assert asked.count("(yes, no, unknown, later)") == 1
    assert "Resend it?" not in asked


def test_command_that_takes_no_journal_ignores_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = run("demo", "surplus").stderr
    monkeypatch.setenv("JOURNAL_URL", "elsewhere")

    assert run("demo", "surplus").stderr == expected


def test_connection_string_is_rejected_without_its_password(path: Path) -> None:
    result = CliRunner().invoke(app, ["store", "move", str(path), "host=db password=SECRET"])
    assert "connection string" in result.stderr
    assert "SECRET" not in result.output
