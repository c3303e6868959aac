"""A restore refuses a lost request's line if its names contradict its `content_digest`."""

import re
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import journal
from journal import Journal
from journal._engine.runtime import opening
from journal.errors import JournalBusyError
from tests.support.cli import json_logger, run

LOG = Path("old.log")
CONFIRM = ("store", "confirm-restored", "copy", "--reason", "disk failure", "--logs", LOG)
ANN = "ann@example.org"


@pytest.fixture
def live(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Journal]:
    monkeypatch.chdir(tmp_path)
    with journal.open("live", create=True, logger=json_logger(LOG)) as j:
        yield j


def edit_log(pattern: str, replacement: str) -> None:
    text, count = re.subn(pattern, replacement, LOG.read_text())
    assert count
    LOG.write_text(text)


def assert_ann_is_held(*options: object) -> None:
    result = run(*CONFIRM, *options)
    assert result.exit_code == 0, result.output
    with journal.open("copy") as j, pytest.raises(JournalBusyError):
        j.append(ANN, "renewed", op_id="renewal")


@pytest.mark.slow
@pytest.mark.parametrize("is_reset", [False, True])
@pytest.mark.parametrize("old, new", [(ANN, "stdout"), ("ann@", "***@"), ("cancel-4242", "cancel-****")])
def test_changed_name_is_refused_until_it_is_restored(live: Journal, old: str, new: str, is_reset: bool) -> None:
    live.append(ANN, "subscribed", op_id="1")
    live.store.backup("copy")
    if is_reset:
        live.store.reset(ANN)
    live.append(ANN, "cancelled", op_id="cancel-4242")
    number = len(LOG.read_text().splitlines())
    edit_log(old, new)

    for result in (run(*CONFIRM, "--dry-run"), run(*CONFIRM)):
        assert result.exit_code == 2
        assert f"in line {number} of old.log does not match its content_digest" in result.stderr
    edit_log(re.escape(new), old)
    assert_ann_is_held()


def remind(tx: journal.Transaction) -> None:
    tx.schedule(ANN, "reminder", after=timedelta(hours=1))


def test_changed_key_of_a_command_that_only_set_a_timer_is_refused(live: Journal) -> None:
    live.store.backup("copy")
    live.execute(remind, key="remind-4242")
    edit_log("remind-4242", "remind-****")

    assert "does not match its content_digest" in run(*CONFIRM).stderr
    edit_log(r"remind-\*+", "remind-4242")
    assert_ann_is_held()


@pytest.mark.parametrize("lines", ["all", "reversed", "without resets"])
def test_events_around_lost_resets_are_confirmed(live: Journal, lines: str) -> None:
    for number in range(4):
        live.append(ANN, number, op_id="1")
        live.store.reset(ANN)
        if number == 0:
            live.store.backup("copy")
    if lines == "reversed":
        LOG.write_text("".join(reversed(LOG.read_text().splitlines(keepends=True))))
    if lines == "without resets":
        edit_log(".*stream_reset.*\n", "")

    assert_ann_is_held("--max-missing", 3)


def test_lost_event_of_a_stream_that_was_reset_after_the_restore_is_confirmed(live: Journal) -> None:
    live.append(ANN, "subscribed", op_id="1")
    live.store.reset(ANN)
    live.store.backup("copy")
    live.append(ANN, "cancelled", op_id="2")
    edit_log(".*stream_reset.*\n", "")
    with journal.open("copy") as j:
        j.append(ANN, "subscribed", op_id="3")
        j.store.reset(ANN)

    assert_ann_is_held()


@pytest.mark.parametrize("mask", ["", "[masked]", "0" * 24, "1a2b" + "*" * 20])
def test_line_with_a_masked_digest_is_confirmed(live: Journal, mask: str) -> None:
    live.store.backup("copy")
    live.append(ANN, "cancelled", op_id="1")
    edit_log(r'(?<="content_digest": ")\w+', mask)

    assert_ann_is_held()


def test_backup_from_before_the_secret_existed_is_confirmed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(opening, "_load_log_secret", lambda _: None)  # As if the journal had been full.
        with journal.open("live", create=True) as j:
            j.append(ANN, "subscribed", op_id="1")
            j.store.backup("copy")
    with journal.open("live", logger=json_logger(LOG)) as j:
        j.append(ANN, "cancelled", op_id="2")

    assert run(*CONFIRM, "--dry-run").exit_code == 0
    assert_ann_is_held()
