"""`journal store migrate`, on a local directory."""

from pathlib import Path

import journal
from tests.support.cli import run


def test_directory_without_a_journal_is_not_created(tmp_path: Path) -> None:
    assert "no journal found" in run("store", "migrate", tmp_path / "missing").output
    assert "--sql needs a postgresql:// URL" in run("store", "migrate", tmp_path, "--sql").output
    assert list(tmp_path.iterdir()) == []


def test_create_option_makes_a_local_journal_once(tmp_path: Path) -> None:
    path = tmp_path / "shop.journal"

    assert "was created" in run("store", "migrate", "--create", path).output
    with journal.open(path) as j:
        j.append("orders", 1, op_id="1")

    assert "already has" in run("store", "migrate", "--create", path).output
    with journal.open(path) as j:
        assert j.sequence("orders") == 1
