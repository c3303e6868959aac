"""Only `states.change` changes a job."""

import ast
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._core.stored_jobs.states import change, supersede
from journal._format.records import Divergence, JobRecord
from journal._store import Row


def test_job_cannot_be_changed_without_an_event() -> None:
    row = Row(b"", 2, JobRecord("ship", "orders", 1, "7", event_position=1, submitted_at=0, at=0))

    with pytest.raises(TypeError, match="only by an event"):
        supersede(row, 1, status="completed")


@pytest.mark.parametrize(
    "status, event, fields, problem",
    [
        ("pending", "claim", {}, "running without an owner"),
        ("running", "wait", {"owner": 1}, "waiting with an owner"),
        ("running", "cancel", {"counts": (b"mail",)}, "cancelled without an owner, but with slots"),
        ("running", "release", {"is_isolated": True}, "pending without an owner, but with slots"),
        ("running", "park", {"is_sleeper": True}, "parked with `is_sleeper`"),
        ("running", "wait", {"divergence": Divergence("effect", b"key")}, "waiting with a hold or a divergence"),
        ("pending", "erase", {"result": b""}, "pending with a result"),
    ],
)
def test_change_that_contradicts_the_status_raises(
    status: Any, event: Any, fields: dict[str, Any], problem: str
) -> None:
    row = Row(b"", 2, JobRecord("ship", "orders", 1, "7", 1, submitted_at=0, at=0, status=status))

    with pytest.raises(AssertionError, match=f"job '7' of handler 'ship' would be {problem}"):
        change(row, event, 1, **fields)


@pytest.mark.slow
def test_job_records_are_created_only_in_the_model() -> None:
    """Those of `reading` stand for jobs that have no record, and are never stored as they are."""
    creators = set()
    for path in Path(journal.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("JobRecord"):
                creators.add(f"{path.parent.name}/{path.name}")

    assert creators == {"stored_jobs/states.py", "stored_jobs/reading.py"}
