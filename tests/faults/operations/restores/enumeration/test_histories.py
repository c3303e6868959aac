"""With complete logs, no short history repeats, loses or contradicts an effect."""

from pathlib import Path

import pytest

from tests.faults.operations.restores.enumeration.histories import KINDS, VIOLATIONS, explore, run
from tests.faults.operations.restores.enumeration.shop import Kind


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_order_is_shipped_once_or_refunded(kind: Kind, tmp_path: Path) -> None:
    results = list(explore(kind, 2, tmp_path))

    assert [(result.verdict, *result.history) for result in results if result.verdict in VIOLATIONS] == []
    assert ("lose-response", "restore") in [result.history for result in results]


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.route != "intent"], ids=str)
def test_declined_retry_of_an_attempt_in_the_backup_is_not_shipped(kind: Kind, tmp_path: Path) -> None:
    history = ("do-nothing", "back-up", "sold-out", "restore")

    assert run(kind, history, tmp_path).verdict == "right"


@pytest.mark.parametrize("guarantee", ["plain", "expiring"])
def test_interrupted_attempt_in_the_backup_is_not_shipped_after_a_refund(guarantee: str, tmp_path: Path) -> None:
    history = ("lose-request", "back-up", "sold-out", "restore")

    assert run(Kind("saga", guarantee, "authoritative"), history, tmp_path).verdict == "right"


def test_operator_can_decide_a_shipment_that_was_sent_again(tmp_path: Path) -> None:
    history = ("lose-request", "decide", "lose-request", "decide")

    assert run(Kind("saga", "plain", "none"), history, tmp_path).verdict == "right"


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind.route == "intent"], ids=str)
def test_order_that_comes_back_changed_takes_no_earlier_shipment(kind: Kind, tmp_path: Path) -> None:
    results = list(explore(kind, 4, tmp_path, ("lose-response", "restore", "change")))

    assert {result.verdict for result in results} == {"right"}
