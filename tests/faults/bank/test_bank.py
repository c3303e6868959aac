"""Short campaigns. Use `python -m tests.faults.bank` for a long one."""

from pathlib import Path

import pytest

from tests.faults.bank.campaign import Bank, run

pytestmark = pytest.mark.slow


def test_bank_survives_kills_freezes_and_a_rebuild_on_lmdb(tmp_path: Path) -> None:
    run(tmp_path, "lmdb", kills=6)


@pytest.mark.usefixtures("new_cluster")  # Deselects the test if PostgreSQL is not installed.
def test_bank_also_survives_a_synchronous_failover_on_postgres(tmp_path: Path) -> None:
    run(tmp_path, "postgres", kills=3)


@pytest.mark.slow(nightly=True)
def test_receipt_without_a_lookup_fails_the_checks(tmp_path: Path) -> None:
    with Bank(tmp_path, str(tmp_path / "journal"), bug="has-no-lookup") as bank:
        bank.crash("after-receipt")
        with pytest.raises(AssertionError, match="sent twice"):
            bank.check()


@pytest.mark.slow(nightly=True)
def test_read_model_that_accepts_any_checkpoint_fails_the_checks(tmp_path: Path) -> None:
    with Bank(tmp_path, str(tmp_path / "journal"), bug="accepts-any-checkpoint") as bank:
        bank.rebuild_during_apply()
        with pytest.raises(AssertionError, match="wrong read model"):
            bank.check()
