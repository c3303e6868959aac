"""An app refuses to misread the events of a plain class."""

import asyncio
import sys
from collections.abc import Callable
from contextlib import closing
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

import journal
from tests.contract.log.plain_events import Deposited, Noted, Withdrawn, printed_upcast, store
from tests.support.cli import run


@pytest.mark.slow
def test_app_and_check_refuse_a_misreading(
    new_journal_location: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    location = new_journal_location()
    store(partial(journal.open, location), Deposited(cents=5))
    monkeypatch.setattr(sys, "path", sys.path.copy())

    def check(**options: Any) -> Any:
        with closing(journal.App(location, events=Noted | Withdrawn, **options)) as app:
            monkeypatch.setitem(sys.modules, "accounts", SimpleNamespace(app=app))
            return run("check", "accounts:app")

    with closing(journal.App(location, events=Noted | Withdrawn)) as app:
        assert [finding.kind for finding in app.check(events=False)] == ["misread"]
        with pytest.raises(TypeError, match="read as Withdrawn"):
            app.recover()
        with pytest.raises(TypeError, match="read as Withdrawn"):
            asyncio.run(app.recover_async())
    failed = check()
    assert failed.exit_code == 1

    upcast = printed_upcast(failed.stdout)
    assert check(upcast=upcast).exit_code == 0
    with closing(journal.App(location, events=Noted | Withdrawn, upcast=upcast)) as app:
        app.recover()
        assert [each.data for each in app.journal.read()] == [Noted(cents=5)]
