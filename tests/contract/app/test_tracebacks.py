"""The tracebacks of an app's errors."""

import traceback
from contextlib import closing
from pathlib import Path

import pytest

from journal import App
from journal.errors import IdentityConflictError


def functions(error: BaseException, *packages: str) -> list[str]:
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return [frame.f_code.co_name for frame in frames if frame.f_globals["__name__"].startswith(packages)]


def test_conflicting_submission_has_a_short_traceback(path: Path) -> None:
    with closing(App(path)) as app:

        @app.handler
        def pay(cents: int) -> None:
            pass

        pay.submit(1, id="order-1")
        with pytest.raises(IdentityConflictError) as raised:
            pay.submit(2, id="order-1")

    assert len(functions(raised.value, "journal")) <= 4
