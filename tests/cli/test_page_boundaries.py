"""No command loses an item between two of its pages or batches."""

from pathlib import Path

import pytest

import journal
from tests.support.cli import json_logger, run, run_json
from tests.support.small_pages import NAMES
from tests.support.stubs import unused

pytestmark = pytest.mark.usefixtures("small_pages")


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_every_lost_event_is_listed_and_no_lost_effect_is_repeated() -> None:
    with journal.open("live", create=True, logger=json_logger(Path("old.log"))) as j:
        j.store.backup("copy")
        for name in NAMES:
            j.append("orders", name, op_id=name)
            j.effect(name, run=lambda: "sent")
    confirm = ("store", "confirm-restored", "copy", "--reason", "disk failure", "--logs", "old.log")

    *losses, _ = run_json(*confirm, "--dry-run")
    assert [loss["op_id"] for loss in losses] == NAMES
    assert run(*confirm).exit_code == 0

    with journal.open("copy", grace=0) as j:
        for name in NAMES:
            assert isinstance(j.effect(name, run=unused()), journal.Uncertain)


@pytest.mark.not_on("win32", reason="Windows has no mirror")
def test_mirror_of_an_existing_journal_has_every_row(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._backends.lmdb.mirror.writer.COPY_STEP_BYTES", 300)
    monkeypatch.setattr("journal._backends.lmdb.mirror.writer._COPY_ROWS", 2)
    Path("mirror").mkdir()
    with journal.open("live", create=True) as j:
        j.append_all("orders", [(name, name) for name in NAMES])

    journal.open("live", mirror="mirror").close()
    assert run("store", "restore", "mirror", "restored").exit_code == 0

    with journal.open("restored") as j:
        assert [event.op_id for event in j.read()] == NAMES
