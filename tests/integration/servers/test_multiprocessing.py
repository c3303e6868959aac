"""Child processes of a parent that has the journal open."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import journal
from tests.support.threads import TIMEOUT_SECONDS

from .payments import Payment
from .pools import COUNT, NAMES, RUNNERS
from .support import Provider, environment_of, kill_process_group


@pytest.mark.parametrize(
    "method, runner",
    [*(("fork", runner) for runner in RUNNERS), ("spawn", "Pool"), ("forkserver", "ProcessPoolExecutor")],
)
def test_parent_and_children_share_a_journal(tmp_path: Path, provider: Provider, method: str, runner: str) -> None:
    provider.hold(*NAMES)

    with subprocess.Popen(
        [sys.executable, "-W", "error", "-m", f"{__package__}.pools", method, runner],
        env=environment_of(tmp_path, provider),
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as parent:
        try:
            provider.wait_until_delivered(*NAMES)  # each child is now running one effect
            provider.release()
            printed, _ = parent.communicate(timeout=TIMEOUT_SECONDS)
        finally:
            kill_process_group(parent.pid)

    results = json.loads(printed)
    assert parent.returncode == 0
    assert len({response["pid"] for response in results["paid"]} - {parent.pid}) == COUNT
    assert {results["before"]["pid"], results["after"]["pid"]} == {parent.pid}
    names = ["before", *NAMES, "shared", "after"]
    assert [len(provider.deliveries(name)) for name in names] == [1] * len(names)
    with journal.open(tmp_path / "journal", events=Payment) as j:
        assert sorted(committed.data.name for committed in j.read()) == sorted(names)
        assert {record.phase for record in j.effects()} == {"accepted"}
        assert list(j.store.verify()) == []
