"""What the commands, the pages and the metrics tell an operator about a saga."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from starlette.testclient import TestClient
from typer.testing import Result

import journal
from journal.contrib.prometheus import JournalCollector
from journal.ui import create_app
from tests.support.cli import audit_findings, json_logger, printed_command, run
from tests.support.trips import COMPENSATED, Agency, key

CHARGE = json.dumps(key("charge"))
CANCELLATION = json.dumps(key("cancel-hotel"))


@pytest.fixture
def agency(tmp_path: Path) -> Iterator[Agency]:
    agency = Agency(journal.open(tmp_path / "trips", create=True, grace=0, logger=json_logger(tmp_path / "old.log")))
    agency.order()
    yield agency
    agency.j.close()


def command(agency: Agency, *arguments: object) -> Result:
    """Run a command in this process, which can have a journal open only once."""
    path = agency.j.path
    agency.j.close()
    result = run(*arguments)
    agency.j = journal.open(path, create=True, grace=0)
    return result


def page(agency: Agency, path: str, **query: str) -> str:
    app = create_app(agency.j, authorize=lambda _: "ann", allow_writes=True)
    with TestClient(app, base_url="http://localhost") as site:
        return str(site.get(path, params=query).raise_for_status().text)


def metric(agency: Agency, name: str) -> float:
    (family,) = (each for each in JournalCollector(agency.j).collect() if each.name == name)
    return sum(sample.value for sample in family.samples)


def test_nothing_lists_a_handled_failure_or_offers_to_resolve_it(agency: Agency, tmp_path: Path) -> None:
    agency.decline()
    agency.recover()

    status = command(agency, "status", agency.j.path)
    shown = command(agency, "show", agency.j.path, CHARGE).stdout
    effect_page = page(agency, "/effect", key=CHARGE)

    assert (status.exit_code, "charge" in status.stdout) == (0, False)
    assert "handled: The effect failed permanently" in shown
    assert "resolve" not in shown
    assert "is never sent again" in effect_page
    assert 'method="post"' not in effect_page
    assert metric(agency, "journal_consumer_permanent_failures") == metric(agency, "journal_effects_unfinished") == 0
    agency.j.close()
    assert audit_findings(tmp_path / "trips", tmp_path / "old.log") == []


def test_notice_of_ten_handled_failures_says_how_it_ends(agency: Agency) -> None:
    for number in range(1, 11):
        agency.order(f"trip-{number}")
        agency.decline()
    agency.recover()

    status = command(agency, "status", agency.j.path)

    assert status.exit_code == 1
    assert "ends when the effect succeeds" in page(agency, "/")
    assert "ends when the effect succeeds" in " ".join(status.stdout.split())


def test_printed_commands_finish_a_saga_whose_compensation_was_done_by_hand(agency: Agency) -> None:
    agency.decline()
    agency.decline("cancel-hotel")
    agency.recover()
    status = command(agency, "status", agency.j.path)
    assert (status.exit_code, "A compensation failed permanently" in status.stdout) == (1, True)
    assert "cancel-hotel" in page(agency, "/effects")
    assert "Dismiss event" in page(agency, "/effect", key=CANCELLATION)
    assert metric(agency, "journal_effects_to_check") == 1

    shown = command(agency, "show", agency.j.path, CANCELLATION).stdout
    (resolve,) = (line for line in shown.splitlines() if "--accepted" in line)
    resolved = command(agency, *shlex.split(resolve)[1:])
    assert command(agency, "status", agency.j.path).exit_code == 1  # The flight is still booked.
    command(agency, *printed_command(resolved.stderr, "retry"))
    agency.recover()

    assert agency.requests == COMPENSATED
    assert command(agency, "status", agency.j.path).exit_code == 0


def test_declined_compensation_is_listed_once_as_failed(agency: Agency) -> None:
    agency.decline()
    agency.decline("cancel-hotel")
    agency.recover()

    status = agency.admin.status()

    assert ([each.reason for each in status.problems], status.uncertain) == (["failed-effect"], 1)
    assert command(agency, "status", agency.j.path).stdout.startswith("Action required: 1 failed effect.")


def test_resending_the_group_of_a_compensation_leaves_a_declined_charge_alone(agency: Agency) -> None:
    agency.decline()
    agency.decline("cancel-hotel")
    agency.recover()
    agency.charge_options = {"on_permanent_failure": None}
    agency.order("trip-2")
    agency.decline()
    agency.recover()

    shown = command(agency, "show", agency.j.path, CANCELLATION).stdout
    (resend,) = (line for line in shown.splitlines() if "--group" in line and "--resend" in line)
    result = command(agency, *shlex.split(resend)[1:])

    assert result.exit_code == 0, result.output
    assert [each.record.key for each in agency.admin.attention(failed=True)] == [key("charge", "trip-2")]


def test_late_success_is_reported_until_the_printed_command_acknowledges_it(agency: Agency, tmp_path: Path) -> None:
    agency.charge_options = {"reconcile": None, "idempotent": False}
    agency.j.store.backup(tmp_path / "backup")
    agency.recover()
    agency.j.close()
    restored = tmp_path / "restored"
    journal.restore(tmp_path / "backup", restored)
    with journal.open(restored, grace=0) as agency.j:
        agency.j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        agency.decline()
        agency.recover()
        agency.j.admin.confirm_restored(logs=[tmp_path / "old.log"], actor="ann", reason="restored")
        pages = [page(agency, "/"), page(agency, "/effect", key=CHARGE)]

    status = run("status", restored)
    assert status.exit_code == 1
    for text in (status.stdout, run("effects", restored, "--duplicates").stdout, *pages):
        assert "succeeded after it was compensated" in text

    assert "Missing since the restore (1)" in status.stdout  # The tickets were sent too.
    run(*printed_command(status.stdout, "effects acknowledge"))
    status = run("status", restored)
    assert status.stdout.startswith("Action required: 1 duplicate effect.")
    run(*printed_command(status.stdout, "effects acknowledge"))
    assert run("status", restored).exit_code == 0
