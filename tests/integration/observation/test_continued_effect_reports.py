"""What an operator sees of the effects that have become uncertain under `on_uncertain="continue"`."""

import html
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Committed, Intent, Journal, NotPerformed, Retry
from journal._ops.reports.headline import headline
from journal.contrib.prometheus import JournalCollector
from tests.integration.ui.support import mounted
from tests.support.cli import json_logger, printed_command, run
from tests.support.postgres import sql
from tests.support.stubs import Stub
from tests.support.threads import wait_until


@pytest.fixture(params=["lmdb", "postgres"])
def location(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    return tmp_path / "journal" if request.param == "lmdb" else request.getfixturevalue("postgres_url")


def send_mails(j: Journal, fates: list[str], on_uncertain: Any = "continue") -> None:
    def mails(event: Committed) -> list[Intent]:
        send = Stub(TimeoutError("no answer") if event.data == "lost" else None)
        return [Intent(event.effect_key("mail"), send, idempotent=False, on_uncertain=on_uncertain)]

    j.append_all("customers", [(f"{j.head()}-{number}", fate) for number, fate in enumerate(fates)])
    for _ in range(len(fates) + 2):  # Each timeout stops a call, and an earlier event may be waiting.
        j.recover("mails", stream="customers", intents=mails, start="beginning")


def metrics(j: Journal) -> dict[str, float]:
    return {sample.name: sample.value for family in JournalCollector(j).collect() for sample in family.samples}


def overview(j: Journal) -> str:
    with mounted(j) as client:
        return html.unescape(client.get("").text)


def paste(output: str, location: Any, containing: str) -> None:
    """Run a printed `journal resolve`. It doesn't have the credentials of a URL."""
    (line,) = (line for line in output.splitlines() if containing in line and "journal resolve" in line)
    _, _, *options = printed_command(line, "resolve")
    result = run("resolve", location, *options)
    assert result.exit_code == 0, result.output


def test_thirty_timeouts_and_a_success_are_a_warning_that_the_printed_command_ends(location: Any) -> None:
    warning = "No action required: 30 effects continued without a known outcome."
    with journal.open(location, create=True) as j:
        send_mails(j, ["lost"] * 30 + ["sent"])
        assert (metrics(j)["journal_needs_operator"], metrics(j)["journal_effects_to_check"]) == (0, 30)
        assert f'class="headline uncertain">{warning}' in overview(j)

    result = run("status", location)
    assert result.exit_code == run("status", location, "--full").exit_code == 0
    assert result.stdout.startswith(f"{warning}\n\nUncertain effects that block nothing (30)")

    paste(result.stdout, location, "--uncertain")
    assert run("status", location).stdout.startswith("No action required.\n")


def test_command_for_harmless_mails_leaves_a_blocking_one_with_the_same_error(location: Any) -> None:
    with journal.open(location, create=True) as j:
        send_mails(j, ["lost"])
        send_mails(j, ["lost"], on_uncertain="stop")

    paste(run("status", location).stdout, location, "not worth checking")

    assert run("status", location).stdout.startswith("Action required: 1 uncertain effect")


def test_losing_all_of_a_rare_kind_needs_an_operator(location: Any) -> None:
    alarm = "Action required: 'mail' failed ten times in a row."
    with journal.open(location, create=True) as j:
        for number in range(30):
            send_mails(j, ["lost"])
            j.append_all(f"views-{number}", [(str(view), 0) for view in range(1_000 if number == 29 else 150)])
        j.append_all("views", [(str(view), 0) for view in range(100)])
        assert metrics(j)["journal_effect_failed_in_a_row"] == 1
        assert alarm in overview(j)

    result = run("status", location)
    assert result.exit_code == 1
    assert result.stdout.startswith(alarm)
    assert "'mail' failed ten times in a row\n  Error:    TimeoutError: no answer\n" in result.stdout

    paste(result.stdout, location, "--uncertain")
    assert run("status", location).exit_code == 0


def test_continued_effects_do_not_crowd_out_an_uncertain_charge(tmp_path: Path) -> None:
    with journal.open(tmp_path, create=True) as j:
        send_mails(j, ["lost"] * 60 + ["sent"])
        event = j.append("shop", "placed", op_id="place")
        charge = Intent(event.effect_key("charge"), Stub(ConnectionResetError("by the bank")), idempotent=False)
        for _ in range(2):
            j.recover("shop", stream="shop", intents=lambda _: [charge], start="beginning")
        j.admin.park_event("shop", event.position, force=True, actor="ann", reason="blocks later events")
        assert "by the bank" in overview(j)

    output = run("status", tmp_path).stdout

    assert output.startswith("Action required: 1 uncertain effect.")
    assert (
        output.index("Uncertain effects (1)")
        < output.index("by the bank")
        < output.index("block nothing (at least 50)")
    )
    assert "aren't described here (10)" in output
    assert "block nothing (60)" in run("status", tmp_path, "--full").stdout


def test_continued_effects_do_not_take_the_headline_from_a_stuck_consumer(location: Any) -> None:
    charge = Intent("charge", Stub(NotPerformed("503")), idempotent=False)
    with journal.open(location, create=True) as j:
        send_mails(j, ["lost"] * 6)
        j.append("shop", "placed", op_id="order")
        once = Retry(stuck_after=1)
        with j.consumer("shop", stream="shop", intents=lambda _: [charge], start="beginning", retry=once):
            wait_until(lambda: j.admin.status().needs_operator)

            assert headline(j.admin.status()).startswith("Action required: 1 stuck consumer. 'shop': NotPerformed")


def test_mail_without_the_reason_needs_an_operator_until_the_upgrade_guides_command(location: Any) -> None:
    with journal.open(location, create=True) as j:
        send_mails(j, ["lost"], on_uncertain="stop")  # A release candidate stored the same with "continue".
        send_mails(j, ["sent"])
        (mail,) = j.admin.attention()
    assert run("status", location).stdout.startswith("Action required: 1 uncertain effect.\n")

    run("resolve", location, "--group", mail.group, "--all", "--uncertain", "--reason", "not worth checking")

    assert run("status", location).stdout.startswith("No action required.\n")


def test_offered_resolution_leaves_out_effects_that_join_the_group_later(location: Any) -> None:
    with journal.open(location, create=True) as j:
        send_mails(j, ["lost"] * 2)
        listed = j.admin.attention()
    output = run("status", location).stdout
    with journal.open(location) as j:
        send_mails(j, ["lost"])
        (later,) = (effect for effect in j.admin.attention() if effect not in listed)
    assert later.group == listed[0].group

    paste(output, location, "--uncertain")

    with journal.open(location) as j:
        assert j.admin.attention() == [later]


def test_reason_is_in_the_log_that_the_audit_compares(location: Any, tmp_path: Path) -> None:
    log = tmp_path / "service.log"
    with journal.open(location, create=True, logger=json_logger(log)) as j:
        send_mails(j, ["lost"])
    assert run("audit", "logs", location, log, "--complete").exit_code == 0

    log.write_text(log.read_text().replace('"continued"', "null"))

    assert run("audit", "logs", location, log, "--complete").exit_code == 1


@pytest.mark.postgres
def test_view_has_the_reason(postgres_url: str) -> None:
    with journal.open(postgres_url, create=True) as j:
        send_mails(j, ["lost"])

    assert sql(postgres_url, "SELECT phase, via, reason FROM effects") == [("uncertain", "reconcile", "continued")]


@pytest.mark.parametrize(
    "fate, is_in_backup, reason",
    [("lost", True, "continued"), ("lost", False, "attempt-lost"), ("sent", False, "result-lost")],
)
def test_effect_needs_an_operator_after_a_restore_only_if_its_record_was_lost(
    tmp_path: Path, fate: str, is_in_backup: bool, reason: str
) -> None:
    with journal.open(tmp_path / "live", create=True, logger=json_logger(tmp_path / "old.log")) as j:
        j.append("customers", fate, op_id="place")
        if is_in_backup:
            send_mails(j, [])
        j.store.backup(tmp_path / "backup")
        send_mails(j, [])
    journal.restore(tmp_path / "backup", tmp_path / "restored")

    with journal.open(tmp_path / "restored") as j:
        j.admin.confirm_restored(logs=[tmp_path / "old.log"], actor="ann", reason="checked")
        send_mails(j, [])

        assert [effect.record.reason for effect in j.admin.attention()] == [reason]
        assert j.admin.status().needs_operator == (not is_in_backup)
