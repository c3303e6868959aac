"""What a read model pays for an event once it has caught up."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from sqlalchemy import NullPool, create_engine
from sqlalchemy.ext.asyncio import create_async_engine

from journal import App, Committed
from journal._core.consumers.progress import lag
from journal.app._engine.services import read_models
from tests.support.races import Races
from tests.support.threads import BackgroundCall, wait_until


@dataclass
class Sold:
    cents: int


@dataclass
class Refunded:
    cents: int


@pytest.fixture(params=["lmdb", pytest.param("postgres", marks=pytest.mark.postgres)])
def app(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[App]:
    location = tmp_path / "journal" if request.param == "lmdb" else request.getfixturevalue("postgres_url")
    with contextlib.closing(App(location, events=Sold | Refunded)) as app:
        yield app


@pytest.fixture
def long_linger(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make a cursor wait until another commit comes, so that a test hangs if it waits by mistake."""
    monkeypatch.setattr(read_models, "LINGER_SECONDS", 3600)


def declare_read_model(app: App, folder: Path, *, is_async: bool = False) -> Any:
    def apply(db: Any, event: Committed) -> None: ...

    async def apply_async(db: Any, event: Committed) -> None: ...

    if is_async:
        connect: Any = create_async_engine(f"sqlite+aiosqlite:///{folder / 'db'}", poolclass=NullPool).connect
    else:
        connect = create_engine(f"sqlite:///{folder / 'db'}", poolclass=NullPool).connect
    return app.read_model(connect, reset=["SELECT 1"], name="sales")(apply_async if is_async else apply)


def declare_reaction(app: App) -> None:
    @app.reaction(Refunded)
    def apologize(event: Committed[Refunded]) -> None: ...


def has_caught_up(app: App) -> bool:
    return not any(app.journal.read(after=app.journal.cursor("sales")))


def sell(app: App, cents: int) -> int:
    return app.journal.append("till", Sold(cents), op_id=str(cents)).position


@pytest.mark.usefixtures("long_linger")
@pytest.mark.parametrize("is_async", [False, True])
def test_cursor_joins_another_commit_in_an_app_with_reactions(app: App, tmp_path: Path, is_async: bool) -> None:
    sales = declare_read_model(app, tmp_path, is_async=is_async)
    declare_reaction(app)
    first = sell(app, 1)
    app.recover()  # This must not wait.
    second = sell(app, 2)
    group = app.journal._handle.group

    def is_lingering() -> bool:
        return any(waiter.linger_seconds for waiter in group._queue)

    with app.worker(handlers=[sales]):
        wait_until(is_lingering)
        assert app.journal.cursor("sales") == first
        commits = group.commit_count

        BackgroundCall(lambda: app.journal.save_cursor("other", 0)).result()

        assert (app.journal.cursor("sales"), group.commit_count) == (second, commits + 1)


@pytest.mark.usefixtures("long_linger")
def test_cursor_does_not_wait_in_an_app_without_reactions(app: App, tmp_path: Path) -> None:
    declare_read_model(app, tmp_path)
    sell(app, 1)
    app.recover()
    second = sell(app, 2)

    with app.worker():
        wait_until(lambda: app.journal.cursor("sales") == second)


@pytest.mark.usefixtures("long_linger")
def test_cursor_does_not_wait_in_a_backlog(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("journal._store.PAGE_RECORDS", 1)
    with contextlib.closing(App(tmp_path / "journal", events=Sold | Refunded)) as app:
        sales = declare_read_model(app, tmp_path)
        declare_reaction(app)
        first, *_ = [sell(app, cents) for cents in range(10)]

        with app.worker(handlers=[sales]):
            wait_until(lambda: app.journal.cursor("sales") >= first)
            monkeypatch.setattr(read_models, "LINGER_SECONDS", 0)
            wait_until(lambda: app.journal._handle.group.run_exclusively(lambda: has_caught_up(app)))


@pytest.mark.usefixtures("long_linger")
def test_cursor_that_needs_a_read_does_not_join_another_commit(postgres_url: str, tmp_path: Path) -> None:
    with contextlib.closing(App(postgres_url, events=Sold | Refunded)) as app:
        sales = declare_read_model(app, tmp_path)
        declare_reaction(app)
        first = sell(app, 1)

        with app.worker(handlers=[sales]):  # It creates the cursor, and so has no guard for it.
            wait_until(lambda: app.journal.cursor("sales") == first)


def test_cursor_is_saved_in_one_round_trip(
    postgres_url: str, tmp_path: Path, counts: Counter[str], races: Races
) -> None:
    with contextlib.closing(App(postgres_url, events=Sold)) as app:
        declare_read_model(app, tmp_path)
        sell(app, 1)
        app.recover()
        sell(app, 2)
        saving: Counter[str] = Counter()
        races.before(read_models, "save_progress", counts.clear)
        races.before(lag, "has_unread", lambda: saving.update(counts))

        app.recover()

    assert (saving["trips"], saving["commits"]) == (1, 1)
