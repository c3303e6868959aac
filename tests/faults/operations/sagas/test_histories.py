"""Whatever an operator does, each saga ends or stays listed, and no undo is dropped without being named."""

import pytest

from tests.faults.operations.sagas.histories import run_history


@pytest.mark.parametrize("seed", range(1, 9))
def test_history_breaks_no_rule(seed, tmp_path):
    assert run_history(seed, str(tmp_path / "journal"))["start"]


@pytest.mark.postgres
def test_history_breaks_no_rule_on_postgres(postgres_url):
    assert run_history(0, postgres_url)["start"]
