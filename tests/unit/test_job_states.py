"""Only `states.change` changes a job."""

import ast
from pathlib import Path

import pytest

import journal
from journal._core.jobs.model.states import supersede
from journal._format.records import JobRecord
from journal._store import Row


def test_job_cannot_be_changed_without_an_event() -> None:
    row = Row(b"", 2, JobRecord("ship", "orders", 1, "7", event_position=1, submitted_at=0, at=0))

    with pytest.raises(TypeError, match="only by an event"):
        supersede(row, 1, status="completed")


@pytest.mark.slow
def test_job_records_are_created_only_in_the_model() -> None:
    """Those of `reading` stand for jobs that have no record, and are never stored as they are."""
    creators = set()
    for path in Path(journal.__file__).parent.rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("JobRecord"):
                creators.add(f"{path.parent.name}/{path.name}")

    assert creators == {"model/states.py", "model/reading.py"}
