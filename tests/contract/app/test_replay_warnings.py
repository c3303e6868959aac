"""The warning about a handler's direct use of the journal, and the check of changed sleeps."""

import asyncio
import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from journal import App, Reducer, Transaction
from journal.values import JobInfo
from tests.support.apps import DAY, Deploy, Service, status

DATE = datetime(2060, 1, 1, tzinfo=UTC)


def unrecorded(caplog: pytest.LogCaptureFixture) -> list[tuple[str, str]]:
    """Return the handler and the method of each warning."""
    lines = [vars(record) for record in caplog.records if record.getMessage().startswith("call_unrecorded")]
    return sorted((line["handler"], line["reason"].partition("()")[0].split()[-1]) for line in lines)


def count(state: int, event: Any) -> int:
    return state + 1


def pay(tx: Transaction, order: str) -> None:
    if not tx.load(order):
        tx.append(order, "paid")


def test_direct_calls_warn_once_for_each_handler_and_method(deploy: Deploy, caplog: pytest.LogCaptureFixture) -> None:
    service = deploy(state=Reducer(int, count, int))
    app = service.app

    async def settle(order: str) -> None:
        if service.is_async:
            if not (await app.journal_async.load(order)).state:
                await app.journal_async.append(order, "paid", op_id="pay")
        elif not app.journal.load(order).state:
            app.journal.append(order, "paid", op_id="pay")

    for name in ("shop", "till"):
        handler = service.handler(settle, name=name)
        for number in "12":
            handler.submit(f"{name}-{number}", id=number)

    assert service.recover().completed == 4
    assert unrecorded(caplog) == [("shop", "append"), ("shop", "load"), ("till", "append"), ("till", "load")]


def test_commands_steps_effects_and_hooks_do_not_warn(deploy: Deploy, caplog: pytest.LogCaptureFixture) -> None:
    service = deploy(state=Reducer(int, count, int))
    app = service.app

    def look(_: Any) -> Any:
        return app.journal.load("order").state

    async def command(_: Any) -> None:
        if service.is_async:
            await app.journal_async.execute(pay, "order")
        else:
            app.journal.execute(pay, "order")

    @app.around_job
    @contextlib.contextmanager
    def hook(job: JobInfo) -> Iterator[None]:
        look(job)
        yield
        look(job)

    service.job(command, service.step(look), service.effect(look))

    assert service.recover().completed == 1
    assert unrecorded(caplog) == []


def sleeper(service: Service, sleeps: dict[str, Any]) -> Any:
    async def fulfil(_: Any) -> None:
        for name, duration in sleeps.items():
            if name != "patched" or service.app.patched("pause"):
                await service.sleep(name, duration)

    return service.handler(fulfil)


@pytest.mark.parametrize(
    "old, new, is_reported",
    [
        pytest.param({"trial": 30 * DAY}, {"new": 30 * DAY}, True, id="renamed"),
        pytest.param({"trial": DAY, "end": DATE}, {"new": DAY, "end": DATE}, True, id="renamed after its end"),
        pytest.param({"trial": 30 * DAY}, {"new": 7 * DAY, "trial": 30 * DAY}, True, id="inserted"),
        pytest.param({"trial": 30 * DAY}, {"patched": 7 * DAY, "trial": 30 * DAY}, False, id="patched"),
        pytest.param({"trial": 30 * DAY}, {"new": 0, "trial": 30 * DAY}, False, id="already over"),
        pytest.param({"trial": 30 * DAY}, {"trial": 60 * DAY}, False, id="longer"),
        pytest.param({"trial": 28 * DAY}, {"trial": 28 * DAY, "new": DAY}, False, id="appended"),
        pytest.param({"trial": DAY, "end": DATE}, {"end": DATE}, False, id="removed"),
        pytest.param({"trial": DATE}, {"new": DATE}, False, id="same date"),
    ],
)
def test_check_reports_a_job_that_would_sleep_again(
    deploy: Deploy, old: dict[str, Any], new: dict[str, Any], is_reported: bool
) -> None:
    service = deploy()
    handler = sleeper(service, old)
    handler.submit(1, id="asleep")
    service.recover(0, DAY)
    handler.submit(2, id="unstarted")
    service.clock.advance(28 * DAY)

    service = deploy()
    sleeper(service, new)
    findings = [(each.id, each.kind, "sleep 'new'" in each.problem) for each in service.app.check()]

    assert findings == ([("asleep", "stranded", True)] if is_reported else [])


def test_check_accepts_a_new_sleep_in_a_branch(app: App) -> None:
    has_reminder = False

    @app.handler
    async def fulfil() -> None:
        async with asyncio.TaskGroup() as group:
            if has_reminder:
                group.create_task(app.sleep_async("reminder", DAY))
                await asyncio.sleep(0)
            await app.sleep_async("trial", 30 * DAY)

    job = fulfil.submit(id="a")
    app.recover()
    has_reminder = True

    assert status(job) == ("waiting", "sleep")
    assert list(app.check()) == []
