"""Whatever happens to a list, nothing is sent twice, stale or unasked, and the report's remedies finish every row."""

import itertools

import pytest

from journal._ops.retention import pruning
from journal._rows import dates, edits, running
from journal._rows.gate import RowGate
from tests.faults.operations.lists.histories import RESTORE_PERIOD, run_history
from tests.faults.operations.lists.model import ViolationError

RESTORE_SEED = RESTORE_PERIOD - 1
BUG_SEEDS_MAX = 200


def run_on_lmdb(seed, directory):
    locations = (str(directory / f"journal-{seed}-{number}") for number in itertools.count())
    return run_history(seed, directory, locations.__next__)


@pytest.mark.parametrize("seed", range(RESTORE_SEED + 2))
def test_history_breaks_no_rule(seed, tmp_path):
    assert run_on_lmdb(seed, tmp_path)["wrong files"]


@pytest.mark.postgres
def test_history_with_a_restore_breaks_no_rule_on_postgres(tmp_path, new_postgres_url):
    assert run_history(RESTORE_SEED, tmp_path, new_postgres_url)["restores"]


@pytest.mark.slow(nightly=True)
@pytest.mark.parametrize(
    "target,attribute,bug,violation",
    [
        pytest.param(RowGate, "_is_given", lambda *_: True, "sent unasked", id="absent-rows-are-sent"),
        pytest.param(RowGate, "_is_carried_on", lambda *_: always(), "sent stale", id="outdated-request-is-repeated"),
        pytest.param(dates, "_is_newer", lambda *_: False, "sent|accepted an outdated", id="as-of-is-ignored"),
        pytest.param(edits, "check_sent", lambda *_: None, "not reported|the exit status", id="edit-is-passed"),
        pytest.param(pruning, "has_list", lambda _: False, "not reported|the exit status", id="request-is-pruned"),
        pytest.param(running, "describe_rows", lambda *_: [], "not reported", id="report-is-empty"),
    ],
)
def test_planted_bug_is_found(tmp_path, monkeypatch, target, attribute, bug, violation):
    monkeypatch.setattr(target, attribute, bug)

    with pytest.raises(ViolationError, match=f"^({violation})"):
        for seed in range(BUG_SEEDS_MAX):
            run_on_lmdb(seed, tmp_path)


def always():
    yield from ()
    return True
