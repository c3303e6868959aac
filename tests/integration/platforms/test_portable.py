"""Features whose implementation depends on the platform. These tests need only the `test` extra."""

import os
import shutil
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import journal
from journal.testing import FakeProvider, crash_points
from tests.conftest import ROOT
from tests.support.platforms import needs_fork

SHOP = """
import journal
from journal.testing import FakeProvider

bank = FakeProvider(proves_absence=True)

def safe(path):
    with journal.open(path, create=True, grace=0) as j:
        j.effect("k", run=lambda: bank.deliver("k"), reconcile=lambda: bank.find("k"))
"""
GROW = "import sys, journal; journal.open(sys.argv[1], _map_size=2**20).append('s', 'x' * 2**22, op_id='large')"


@needs_fork
def test_crash_points_finds_a_duplicate_in_a_closure(fake_provider: FakeProvider) -> None:
    def unsafe(path: str) -> None:
        with journal.open(path, create=True) as j:
            j.run_effect("k", lambda: fake_provider.deliver("k"))

    assert crash_points(unsafe, fake_provider, points_max=3).duplicated


@needs_fork
def test_crash_points_shares_a_global_provider(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP)
    code = (
        "import shop, journal.testing as t; r = t.crash_points(shop.safe, shop.bank, points_max=2); "
        "print(r.crash_count, r.duplicated, r.lost)"
    )
    assert subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, text=True) == "2 [] []\n"


@needs_fork
def test_crash_points_stops_a_scenario_that_hangs(fake_provider: FakeProvider) -> None:
    with pytest.raises(RuntimeError, match="timed out"):
        crash_points(lambda _: threading.Event().wait(), fake_provider, timeout=0.2)


def test_crash_points_is_refused_without_fork(fake_provider: FakeProvider, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._base.support.process_groups.HAS_FORK", False)

    with pytest.raises(NotImplementedError, match="Run them on Linux or macOS"):
        crash_points(print, fake_provider)


@pytest.mark.parametrize("readonly", [False, True])
def test_handle_follows_a_file_that_another_process_grows(tmp_path: Path, readonly: bool) -> None:
    journal.open(tmp_path, create=True).close()
    with journal.open(tmp_path, readonly=readonly) as j:
        subprocess.run([sys.executable, "-c", GROW, tmp_path], check=True)
        assert [committed.op_id for committed in j.read()] == ["large"]
        assert list(j.store.verify()) == []
    assert (tmp_path / "data.mdb").stat().st_size <= 2**23


def test_plugin_does_not_import_journal_in_an_unrelated_project(tmp_path: Path) -> None:
    shutil.copyfile(ROOT / "journal/testing/plugin.py", tmp_path / "installed_plugin.py")
    (tmp_path / "journal.py").write_text("raise ImportError")
    (tmp_path / "test_other.py").write_text("def test_other(): pass")
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "installed_plugin"], cwd=tmp_path, env=environment, check=True
    )
