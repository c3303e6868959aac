"""The page that lists and releases the streams which a restore holds."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import journal
from journal import Journal
from tests.integration.ui.support import HOSTILE, mounted
from tests.support.cli import json_logger


@pytest.fixture
def restored(tmp_path: Path) -> Iterator[Journal]:
    """Yield a journal that holds a complete stream, an incomplete one and a consumer."""
    log = tmp_path / "old.log"
    with journal.open(tmp_path / "live", create=True, logger=json_logger(log)) as j:
        j.recover("mails", intents=lambda _: [], start="end")
        j.store.backup(tmp_path / "copy")
        j.append("ann", 1, op_id="1")
        j.append(HOSTILE, 1, op_id=HOSTILE)
        j.admin.pause("mails", actor="ana", reason="outage")
    with journal.open(tmp_path / "copy") as j:
        j.admin.confirm_restored(logs=[log], actor="ann", reason="restored")
        j.append("ann", 1, op_id="1")
        yield j


def form(j: Journal, action: str, **fields: str) -> dict[str, str]:
    restore = j.admin.restored()
    assert restore is not None
    return {"action": action, "position": restore.restore_id, "reason": "checked", **fields}


def test_holds_are_listed_and_released(restored: Journal) -> None:
    with mounted(restored, allow_writes=True) as client:
        assert "Held after the restore (3)" in client.get("").text
        page = client.get("holds").text
        assert "Resubmit each missing" in page
        assert "mails" in page
        assert "Release the complete streams" in page
        assert "<img" not in page

        releases = [
            form(restored, "streams", name="ann"),
            form(restored, "streams", name=HOSTILE),
            form(restored, "consumers", name="mails"),
        ]
        for release in releases:
            page = client.post("holds", data=release, follow_redirects=True).text
            assert "Released 1 hold." in page

    assert "Nothing is held" in page


@pytest.mark.parametrize(
    "fields, allow_writes, code, message",
    [
        ({"name": "an"}, True, 400, "no stream named"),
        ({"name": ""}, True, 400, "the name is required"),
        ({"name": "ann", "position": "an earlier restore"}, True, 409, "out of date"),
        ({"name": "ann"}, False, 403, "read-only"),
    ],
)
def test_rejected_release_changes_nothing(
    restored: Journal, fields: dict[str, str], allow_writes: bool, code: int, message: str
) -> None:
    with mounted(restored, allow_writes=allow_writes) as client:
        response = client.post("holds", data=form(restored, "streams", **fields))

    assert (response.status_code, message in response.text) == (code, True)
    assert restored.admin.status().held_streams == 3
