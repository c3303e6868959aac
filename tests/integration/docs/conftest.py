from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.docs.pages import check_no_mistakes


@pytest.fixture(autouse=True)
def no_mistakes(tmp_path: Path, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Check what the examples logged. A test that reads a process's output from a pipe has to check that itself."""
    yield
    check_no_mistakes("\n".join(capfd.readouterr()))
    check_no_mistakes("\n".join(record.getMessage() for record in caplog.get_records("call")))
    for log in tmp_path.rglob("*.log"):
        check_no_mistakes(log.read_text(encoding="utf-8", errors="replace"))
