"""Whatever fails and whatever an operator does, each effect happens once and in order, or is dismissed."""

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from journal._engine.consumers.progress import delays
from journal._engine.consumers.repairs import resolutions
from journal._ops.retention import compaction
from recovery.scheduling.groups import Groups
from tests.faults.operations.repairs.histories import SITUATIONS, Service, run_history
from tests.faults.operations.repairs.model import ViolationError
from tests.faults.operations.repairs.service import Clock, serve
from tests.support.processes import Processes


def test_sample_of_histories_breaks_no_rule(new_journal_location: Callable[[], str], processes: Processes) -> None:
    counts: Counter[str] = Counter()
    for seed in range(40):
        counts += run_history(seed, new_journal_location(), processes)
        if seed >= 2 and all(counts[situation] for situation in SITUATIONS):
            return
    pytest.fail(f"a situation never occurred: {counts}")


def run_campaign(directory: Path, processes: Processes, service: Service) -> None:
    for seed in range(200):
        run_history(seed, str(directory / str(seed)), processes, service)


def serve_without_order(location: str, clock: Clock) -> None:
    add = Groups.add
    pytest.MonkeyPatch().setattr(Groups, "add", lambda groups, position, _: add(groups, position, None))
    serve(location, clock)


@pytest.mark.slow(nightly=True)
def test_event_that_does_not_wait_for_its_stream_is_out_of_order(tmp_path: Path, processes: Processes) -> None:
    with pytest.raises(ViolationError, match=r"^(retry )?out of order"):
        run_campaign(tmp_path, processes, serve_without_order)


def serve_past_failed_retries(location: str, clock: Clock) -> None:
    pytest.MonkeyPatch().setattr(resolutions, "blocks_retries", lambda *_: False)
    serve(location, clock)


@pytest.mark.slow(nightly=True)
def test_retry_that_passes_a_failed_one_is_out_of_order(tmp_path: Path, processes: Processes) -> None:
    with pytest.raises(ViolationError, match=r"^retry out of order"):
        run_campaign(tmp_path, processes, serve_past_failed_retries)


def serve_with_a_higher_limit(location: str, clock: Clock) -> None:
    pytest.MonkeyPatch().setattr("recovery.scheduling.bulkhead.DOUBTS_PER_WORKER", 3)
    serve(location, clock)


@pytest.mark.slow(nightly=True)
def test_third_doubt_for_each_worker_is_beyond_the_limit(tmp_path: Path, processes: Processes) -> None:
    with pytest.raises(ViolationError, match=r"^beyond the in-doubt limit"):
        run_campaign(tmp_path, processes, serve_with_a_higher_limit)


def serve_without_stored_delays(location: str, clock: Clock) -> None:
    pytest.MonkeyPatch().setattr(delays, "read_end", lambda *_, **__: None)
    serve(location, clock)


@pytest.mark.slow(nightly=True)
def test_start_that_forgets_a_retry_after_is_too_early(tmp_path: Path, processes: Processes) -> None:
    with pytest.raises(ViolationError, match=r"^ran before the end of its delay"):
        run_campaign(tmp_path, processes, serve_without_stored_delays)


@pytest.mark.slow(nightly=True)
def test_compaction_that_ignores_parked_events_loses_one(
    tmp_path: Path, processes: Processes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compaction, "first_parked", lambda *_: None)

    # If a retry of the lost event is queued, the model notices as soon as a later retry passes it.
    with pytest.raises(ViolationError, match=r"^(lost|retry out of order)"):
        run_campaign(tmp_path, processes, serve)
