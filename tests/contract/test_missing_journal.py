"""A program that looks for its journal in the wrong place stops, instead of repeating its effects in a new one."""

from collections.abc import Callable
from pathlib import Path

import pytest

from journal import Committed, Intent
from tests.contract.conftest import Facade
from tests.support.cli import advised_command, run

RunJob = Callable[[str], None]


@pytest.fixture
def paid() -> list[str]:
    return []


@pytest.fixture
def run_job(facade: Facade, paid: list[str]) -> RunJob:
    """Return a nightly job, which pays each seller once however often it runs."""

    def payouts(event: Committed) -> list[Intent]:
        return [Intent(event.effect_key("pay"), lambda: paid.append(event.stream))]

    def run_job(location: str) -> None:
        with facade.open(location) as j:
            for seller in ("ann", "bob"):
                j.append(seller, "payout due", op_id="january")
            assert j.recover("payouts", intents=payouts).stopped is None

    return run_job


def test_job_started_in_another_directory_pays_nobody_again(
    run_job: RunJob, paid: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "home"
    home.mkdir()
    monkeypatch.chdir(tmp_path)
    assert run("init", "payouts.journal").exit_code == 0
    run_job("payouts.journal")

    monkeypatch.chdir(home)
    with pytest.raises(FileNotFoundError, match="Check the path, the working directory") as caught:
        run_job("payouts.journal")
    assert caught.value.filename == str(Path.cwd() / "payouts.journal")
    assert list(home.iterdir()) == []

    monkeypatch.chdir(tmp_path)
    run_job("payouts.journal")
    assert paid == ["ann", "bob"]


def test_job_without_its_volume_or_schema_pays_nobody_again(
    run_job: RunJob, paid: list[str], new_journal_location: Callable[[], str]
) -> None:
    right, wrong = new_journal_location(), new_journal_location()
    assert run("init", right).exit_code == 0
    run_job(right)

    for _ in range(2):  # The first failure must not leave a journal behind.
        with pytest.raises(FileNotFoundError):
            run_job(wrong)

    run_job(right)
    assert paid == ["ann", "bob"]


def test_new_service_starts_after_the_command_that_the_error_names(
    run_job: RunJob, paid: list[str], new_journal_location: Callable[[], str]
) -> None:
    location = new_journal_location()
    with pytest.raises(FileNotFoundError) as caught:
        run_job(location)

    assert run(*advised_command(caught.value, location)).exit_code == 0
    run_job(location)

    assert paid == ["ann", "bob"]


@pytest.mark.parametrize("options", [{}, {"create": True}], ids=repr)
def test_journal_in_memory_is_always_created(facade: Facade, options: dict[str, bool]) -> None:
    with facade.open(":memory:", **options) as j:
        assert j.append("orders", "book", op_id="1").position == 1
