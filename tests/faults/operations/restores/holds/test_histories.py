"""A stream that has lost something stands still until it is released, and then has the charges that it should."""

import tempfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from journal._base.primitives import holds
from journal._ops.restore import lost_work
from journal._ops.restore.loss_finder import LossFinder
from tests.faults.operations.restores.holds.histories import History, ViolationError, histories, run


def run_campaign(tmp_path: Path) -> Counter[str]:
    endings: Counter[str] = Counter()
    for history in histories(2):
        directory = Path(tempfile.mkdtemp(dir=tmp_path))
        endings[run(history, directory, str(directory / "restored"))] += 1
    return endings


def test_no_short_history_breaks_a_hold(tmp_path: Path) -> None:
    assert run_campaign(tmp_path).keys() == {"complete", "decided", "ordered again"}


def test_stream_that_lost_only_a_charge_is_not_held(tmp_path: Path) -> None:
    history = History(("order", "cancel"), ("work",))

    assert run(history, tmp_path, str(tmp_path / "restored")) == "not held"


@pytest.mark.postgres
def test_every_kind_of_loss_is_held_on_postgres(tmp_path: Path, new_postgres_url: Callable[[], str]) -> None:
    history = History(("order",), ("work", "postpone", "cancel-timer", "cancel"))

    assert run(history, tmp_path, new_postgres_url()) == "decided"


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "target,attribute,bug,violation",
    [
        pytest.param(holds, "is_held", lambda *_: False, "sent a charge", id="effects-ignore-holds"),
        pytest.param(holds, "check_request", lambda *_: None, "accepted a new request", id="writes-ignore-holds"),
        pytest.param(holds, "_check_order", lambda *_: None, "accepted a lost event", id="lost-events-overtake"),
        pytest.param(holds, "with_waiting_timers", lambda *_: set(), "accepted a new|fired", id="timers-ignore-holds"),
        pytest.param(LossFinder, "_lost_decision", lambda *_: None, "not held|charged", id="decisions-hold-nothing"),
        pytest.param(lost_work, "_find_other_events", lambda *_: [], "not held", id="other-events-are-overlooked"),
    ],
)
def test_planted_bug_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: object, attribute: str, bug: object, violation: str
) -> None:
    monkeypatch.setattr(target, attribute, bug)

    with pytest.raises(ViolationError, match=f"^({violation})"):
        run_campaign(tmp_path)
