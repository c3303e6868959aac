"""With complete logs, no short history repeats, loses or contradicts an effect."""

from pathlib import Path

import pytest

from tests.faults.restores.enumeration.histories import KINDS, VIOLATIONS, explore, run
from tests.faults.restores.enumeration.shop import Kind
from tests.support.migration import run_with_release


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_order_is_shipped_once_or_refunded(kind: Kind, tmp_path: Path) -> None:
    results = list(explore(kind, 2, tmp_path))

    assert [(result.verdict, *result.history) for result in results if result.verdict in VIOLATIONS] == []
    assert ("lose-reply", "restore") in [result.history for result in results]


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.route != "intent"], ids=str)
def test_declined_retry_of_an_attempt_in_the_backup_is_not_shipped(kind: Kind, tmp_path: Path) -> None:
    history = ("do-nothing", "back-up", "decline", "restore", "confirm")

    assert run(kind, history, tmp_path).verdict == "right"


@pytest.mark.slow(nightly=True)
@pytest.mark.needs("git history")
def test_version_0_6_ships_a_refunded_order_and_loses_a_shipment(capfd: pytest.CaptureFixture[str]) -> None:
    status = run_with_release("0.6", "tests.faults.restores.enumeration", ["--length=2", "--kind=direct/plain/*"])

    output = capfd.readouterr().out
    assert status == 1
    assert "contradicted: direct/plain/authoritative: decline restore\n" in output
    assert "lost: direct/plain/broad: restore\n" in output
