"""Short campaigns. Use `python -m tests.faults.bank` for a long one."""

from pathlib import Path

import pytest

from tests.faults.bank.campaign import Bank, run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


def test_bank_survives_kills_freezes_rebuilds_and_deployments_on_lmdb(tmp_path: Path) -> None:
    run(tmp_path, "lmdb", kills=6)


@pytest.mark.usefixtures("new_cluster")  # Deselects the test if PostgreSQL is not installed.
def test_bank_also_survives_a_synchronous_failover_on_postgres(tmp_path: Path) -> None:
    run(tmp_path, "postgres", kills=3)


@pytest.mark.slow(nightly=True)
def test_mail_that_is_declared_idempotent_fails_the_checks(tmp_path: Path) -> None:
    with Bank(tmp_path, str(tmp_path / "journal"), bug="resends-mail") as bank:
        bank.crash("after-receipt")
        with pytest.raises(AssertionError, match="sent twice"):
            bank.check()


@pytest.mark.slow(nightly=True)
def test_read_model_that_commits_each_debit_fails_the_checks(tmp_path: Path) -> None:
    with Bank(tmp_path, str(tmp_path / "journal"), bug="commits-debit") as bank:
        bank.freeze("mid-transfer")
        with pytest.raises(AssertionError, match="half a transfer"):
            bank.check()
