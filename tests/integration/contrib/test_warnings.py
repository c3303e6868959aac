"""The warnings and advice for common mistakes inside an application."""

import asyncio
import contextlib
import enum
import io
import logging
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pydantic
import pytest
import structlog
from sqlalchemy import NullPool
from sqlalchemy.ext.asyncio import create_async_engine

import journal
from journal import App, Committed
from journal.errors import InvalidOperationError


@dataclass
class Event:
    guest: str


class Booked(Event): ...


class Cancelled(Event): ...


@pytest.fixture
def app(tmp_path: Path) -> Iterator[App]:
    with contextlib.closing(App(tmp_path / "journal", events=Booked | Cancelled)) as app:
        yield app


def logged(caplog: pytest.LogCaptureFixture, event: str) -> list[str]:
    return [message for message in caplog.messages if message.startswith(event)]


@pytest.mark.parametrize(
    "annotation, count",
    [
        (Committed[Booked], 1),
        ("Committed[Booked]", 1),
        (Committed[Booked | Cancelled], 0),
        ("Committed[Booked] | Committed[Cancelled]", 0),
        (Committed[Event], 0),
        (Committed[Any], 0),
        (Committed, 0),
        ("Committed[OnlyForTypeCheckers]", 0),
    ],
)
def test_read_model_warns_once_of_omitted_types_and_still_gets_them(
    app: App, tmp_path: Path, caplog: pytest.LogCaptureFixture, annotation: Any, count: int
) -> None:
    seen = []

    @app.read_model(lambda: sqlite3.connect(tmp_path / "db"), reset=["SELECT 1"])
    def guests(db: Any, event: annotation) -> None:
        seen.append(event.data)

    app.journal.append("show", Cancelled("ann"), op_id="1")
    app.limit("declared-later", concurrency=1)
    app.recover()

    assert ["omits Cancelled;" in line for line in logged(caplog, "event_types_omitted")] == [True] * count
    assert seen == [Cancelled("ann")]
    problem = "'guests' receives all events, but its annotation omits Cancelled;"
    assert [problem in finding.problem for finding in app.check()] == [True] * count


async def serve(app: App) -> None:
    for _ in range(2):
        async with app.lifespan():
            pass


def async_read_model(app: App, directory: Path) -> Any:
    engine = create_async_engine(f"sqlite+aiosqlite:///{directory}/db", poolclass=NullPool)

    @app.read_model(engine.connect, reset=["SELECT 1"])
    async def guests(db: Any, event: Committed) -> None: ...

    return guests


@pytest.mark.parametrize("method", ["recover", "check", "rebuild"])
def test_blocking_call_in_an_async_server_warns_once(
    app: App, tmp_path: Path, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    guests = async_read_model(app, tmp_path)
    app.journal.append("show", Booked("ann"), op_id="1")

    getattr(guests if method == "rebuild" else app, method)()
    assert not logged(caplog, "event_loops_mixed")
    asyncio.run(serve(app))

    (warning,) = logged(caplog, "event_loops_mixed")
    assert f"use {method}_async()" in warning


def test_blocking_worker_warns_only_when_it_runs_an_async_handler(app: App, caplog: pytest.LogCaptureFixture) -> None:
    @app.handler
    def count() -> None: ...

    @app.handler
    async def greet() -> None: ...

    asyncio.run(app.recover_async())
    with app.worker():
        count.submit(id="1").result()
        assert not logged(caplog, "event_loops_mixed")
        greet.submit(id="1").result()

    (warning,) = logged(caplog, "event_loops_mixed")
    assert "use worker_async()" in warning


@pytest.mark.parametrize("method", ["recover", "worker"])
def test_blocking_call_on_a_running_loop_warns_before_any_job_is_due(
    app: App, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    @app.handler
    async def greet() -> None: ...

    def start() -> None:
        if method == "recover":
            app.recover()
        else:
            with app.worker():
                pass

    async def main() -> None:
        start()
        start()

    start()
    assert not logged(caplog, "event_loops_mixed")
    asyncio.run(main())

    (warning,) = logged(caplog, "event_loops_mixed")
    assert f"use {method}_async()" in warning


def test_plain_handlers_may_be_run_from_a_running_loop(app: App, caplog: pytest.LogCaptureFixture) -> None:
    @app.handler
    def count() -> None: ...

    async def greet() -> None: ...

    async def main() -> None:
        count.submit(id="1")
        assert app.recover().completed == 1
        app.handler(greet)
        with app.worker(handlers=[count]):
            await count.submit(id="2").result_async()

    asyncio.run(main())
    assert not logged(caplog, "event_loops_mixed")


def test_async_forms_share_one_loop(app: App, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    guests = async_read_model(app, tmp_path)

    async def main() -> None:
        await app.recover_async()
        assert [finding async for finding in app.check_async()] == []
        async with app.worker_async():
            await asyncio.to_thread(guests.wait)

    asyncio.run(main())
    assert not logged(caplog, "event_loops_mixed")


def test_override_warns_of_neither_loops_nor_logs(app: App, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.WARNING, "journal")
    guests = async_read_model(app, tmp_path)
    with app.override(tmp_path / "test"):
        guests.rebuild()
        asyncio.run(serve(app))

    assert [message.split()[0] for message in caplog.messages] == ["journal_created"]


@pytest.mark.parametrize("level, count", [(logging.INFO, 0), (logging.WARNING, 1)])
@pytest.mark.parametrize("owner", ["logger", "handler", "structlog"])
def test_lifespan_warns_once_if_info_is_dropped(tmp_path: Path, owner: str, level: int, count: int) -> None:
    file = io.StringIO()
    handler = logging.StreamHandler(file)
    logger: Any = logging.Logger("shop")  # noqa: LOG001 - not shared with other tests
    logger.addHandler(handler)
    if owner == "structlog":
        logger = structlog.wrap_logger(logger, wrapper_class=structlog.make_filtering_bound_logger(level))
    else:
        (logger if owner == "logger" else handler).setLevel(level)

    with contextlib.closing(App(tmp_path / "journal", logger=logger)) as app:
        asyncio.run(serve(app))

    assert file.getvalue().count("logs_dropped") == count


class Plan(enum.StrEnum):
    FREE = "free"


def test_error_for_a_pydantic_default_names_the_option_that_fixes_it() -> None:
    class Joined(pydantic.BaseModel, use_enum_values=True):
        plan: Plan = Plan.FREE
        extra: Any = None

    class Validated(Joined, validate_default=True): ...

    with journal.open(":memory:", events=Joined) as j:
        with pytest.raises(InvalidOperationError, match=r"Joined\.plan.*validate_default=True"):
            j.append("ann", Joined(), op_id="1")
        with pytest.raises(InvalidOperationError) as caught:
            j.append("ann", Joined(plan=Plan.FREE, extra=Plan.FREE), op_id="1")
        assert "validate_default" not in str(caught.value)
    with journal.open(":memory:", events=Validated) as j:
        j.append("ann", Validated(), op_id="1")
