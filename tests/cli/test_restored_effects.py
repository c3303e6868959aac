"""Deciding the effects that a restore leaves, with the commands that `journal status` prints."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal import Committed, Intent, Journal
from tests.support.cli import json_logger, run
from tests.support.restored_payouts import RestoredPayouts

pytestmark = pytest.mark.slow


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def copy(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    return str(request.getfixturevalue("postgres_url") if request.param == "postgres" else tmp_path / "copy")


@pytest.fixture
def live(tmp_path: Path, copy: str) -> Iterator[Journal]:
    """Provide a journal whose empty backup has been restored to `copy`."""
    with journal.open(tmp_path / "live", create=True, logger=json_logger(tmp_path / "old.log")) as j:
        j.store.backup(tmp_path / "backup")
        journal.restore(tmp_path / "backup", copy)
        yield j


def run_printed(copy: str, option: str) -> str:
    (line,) = (line for line in run("status", copy).stdout.splitlines() if option in line)
    line = line.replace("RESULT", "null")
    words = shlex.split(line)[1:]
    words[2 if words[0] == "store" else 1] = copy  # A printed URL has no credentials.
    result = run(*words)
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.usefixtures("live")
def test_each_event_continues_with_its_own_found_result(copy: str) -> None:
    def mails(event: Committed) -> list[Intent]:
        return [
            Intent(
                ("mail", event.op_id),
                run=lambda: "sent again",
                reconcile=lambda: f"mail-{event.op_id}",
                on_uncertain="continue",
            )
        ]

    with journal.open(copy) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        j.append_all("orders", [(order, {}) for order in "xbc"])
        j.recover("mails", intents=mails, start="beginning")
    assert run("resolve", copy, '["mail","x"]', "--as-found", "--reason", "checked").exit_code == 0
    assert 'found "mail-b"' in run_printed(copy, "--dry-run")
    assert "resolved 2 effects" in run_printed(copy, "--as-found")
    with journal.open(copy) as j:
        assert [j.result(("mail", order)) for order in "xbc"] == ["mail-x", "mail-b", "mail-c"]


def test_effects_without_a_name_are_counted_until_redone_and_decided_together(
    live: Journal, copy: str, tmp_path: Path
) -> None:
    sent = []

    def send_all(j: Journal) -> None:
        for key in "xbc":
            j.effect(key, run=lambda: sent.append("mail"))

    send_all(live)
    with journal.open(copy) as j:
        j.admin.confirm_restored(logs=[tmp_path / "old.log"], actor="ann", reason="restored")
    assert "Missing since the restore (3)" in run("status", copy).stdout
    with journal.open(copy) as j:
        send_all(j)
    assert "Missing" not in run("status", copy).stdout
    assert "--pass-logged" not in run("status", copy).stdout  # No consumer is waiting for them.
    assert "no found result" in run("resolve", copy, "x", "--as-found", "--reason", "checked").stderr
    assert "resolved 3 effects" in run_printed(copy, "--accepted")
    with journal.open(copy) as j:
        send_all(j)
    assert (len(sent), run("status", copy).exit_code) == (3, 0)


def test_twelve_payouts_are_settled_with_two_printed_commands(copy: str, tmp_path: Path) -> None:
    payouts = RestoredPayouts(tmp_path, copy)
    assert run("store", "confirm-restored", copy, "--logs", payouts.log, "--reason", "restored").exit_code == 0
    with journal.open(copy) as j:
        assert payouts.recover(j).stopped

    assert "doesn't work if intents is a generator" in " ".join(run("status", copy).stdout.split())
    run_printed(copy, "--pass-logged")
    assert "--pass-logged" not in run("status", copy).stdout
    with journal.open(copy) as j:
        assert not payouts.recover(j).stopped
    assert "resolved 36 effects" in run_printed(copy, "--accepted")

    assert run("status", copy).exit_code == 0
    assert len(payouts.sent) == 36


def test_logged_success_can_be_resolved_as_not_performed(tmp_path: Path) -> None:
    copy = tmp_path / "copy"
    payouts = RestoredPayouts(tmp_path, copy)
    with journal.open(copy) as j:
        j.admin.confirm_restored(logs=[payouts.log], actor="ann", reason="restored")
        payouts.recover(j)
    answer = ["--not-performed", "undone", "--reason", "checked"]

    assert "payout-0" in run("resolve", copy, "--dry-run").stdout
    for unknown in ("unknown", '["unknown",1]'):
        assert run("show", copy, unknown).exit_code != 0
        assert run("resolve", copy, unknown, *answer).exit_code != 0
    resolve = ("resolve", copy, '["transfer","payout-0"]', *answer)
    position = run(*resolve).stderr.split("--at ")[1].strip()
    assert "was recorded as not performed" in run(*resolve, "--at", position).stdout

    with journal.open(copy) as j:
        payouts.recover(j)
    assert payouts.sent[36:] == [("transfer", "payout-0")]


@pytest.mark.usefixtures("live")
def test_erased_result_cannot_be_accepted(copy: str) -> None:
    with journal.open(copy) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
        j.effect("x", run=lambda: "sent", reconcile=lambda: "found")
        j.admin.erase_effect("x", actor="ann", reason="request")
    assert "no found result" in run("resolve", copy, "x", "--as-found", "--reason", "checked").stderr


@pytest.mark.usefixtures("live")
def test_status_shows_the_window_until_it_ends(copy: str) -> None:
    with journal.open(copy) as j:
        j.admin.confirm_restored(without_logs=True, actor="ann", reason="restored")
    assert "new effects are looked up" in run("status", copy).stdout
    with journal.open(copy) as j:
        j.admin.confirm_restored(without_logs=True, look_up_for=0, actor="ann", reason="restored")
    assert "are looked up" not in run("status", copy).stdout
