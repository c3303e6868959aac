"""A sample of the random sagas. Use `python -m tests.faults.handlers.sagas` for more."""

from pathlib import Path
from typing import Final

import pytest

from tests.faults.handlers.sagas.campaign import CORRECT, Campaign
from tests.faults.handlers.sagas.service import Site
from tests.support.processes import Processes

SAGAS: Final = 30


def violations(processes: Processes, site: Site) -> str:
    runs = Campaign(processes, site).run(SAGAS)
    return "\n".join(str(run) for run in runs if run.verdict not in CORRECT)


def test_random_sagas_undo_what_they_did_on_lmdb(processes: Processes, tmp_path: Path) -> None:
    assert violations(processes, Site(str(tmp_path / "journal"), tmp_path, seed=0)) == ""


def test_random_sagas_undo_what_they_did_on_postgres(processes: Processes, tmp_path: Path, postgres_url: str) -> None:
    assert violations(processes, Site(postgres_url, tmp_path, seed=1)) == ""


@pytest.mark.slow(nightly=True)
def test_planted_bug_is_found(processes: Processes, tmp_path: Path) -> None:
    runs = Campaign(processes, Site(str(tmp_path / "journal"), tmp_path, seed=0), has_bug=True).run(2 * SAGAS)

    assert "left something done" in {run.verdict for run in runs}
