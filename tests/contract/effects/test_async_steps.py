"""Cancels each call at every suspension point and compares the journal with the provider."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

import journal
from journal import Accepted, AsyncJournal, Committed, EffectUnresolvedError, Intent, NotPerformed, Uncertain
from tests.support.stubs import Boom, Clock, unused
from tests.support.tasks import CancelAt, no_unhandled_errors, run_collecting_errors, wait_for_other_tasks

pytestmark = pytest.mark.slow

STEPS_MAX = 60
"""Upper bound on suspension points, to detect an endless loop."""


class DeliveryLog:
    """Records deliveries, returns and lookups, using callbacks of the given style."""

    def __init__(self, style: str) -> None:
        self._style = style
        self.is_plain = style == "plain"
        """Combined with `is_late` to select a test variant, which covers all pairs with fewer cases."""
        self.delivered: list[Any] = []
        self.returned: list[Any] = []
        self.lookups: list[Any] = []

    def run(self, key: Any) -> Callable[[], Any]:

        def plain() -> str:
            self.delivered.append(key)
            self.returned.append(key)
            return f"proof of {key}"

        async def coroutine() -> str:
            await asyncio.sleep(0)
            self.delivered.append(key)
            await asyncio.sleep(0)
            self.returned.append(key)
            return f"proof of {key}"

        return self._styled(plain, coroutine)

    def find(self, key: Any) -> Callable[[], Any]:

        def plain() -> str:
            self.lookups.append(key)
            if key not in self.delivered:
                raise NotPerformed("no record")
            return f"proof of {key}"

        async def coroutine() -> str:
            await asyncio.sleep(0)
            return plain()

        return self._styled(plain, coroutine)

    def _styled(self, plain: Callable[..., Any], coroutine: Callable[..., Any]) -> Callable[..., Any]:
        def awaitable(*args: Any) -> Awaitable[Any]:
            return coroutine(*args)

        return {"plain": plain, "coroutine": coroutine, "awaitable": awaitable}[self._style]


Action = Callable[[AsyncJournal, str], Awaitable[Any]]


class Scenario:
    """Repeats an action on a new loop with a new key, cancelling it one suspension later each time."""

    def __init__(self, path: Path, target: str, *, is_late: bool) -> None:
        self._path = path
        self._target = target
        self.is_late = is_late
        self.outcome: Any = None
        """The result or exception of the last action."""

    def each_step(self, action: Action, check: Action, before: Action | None = None) -> None:
        """Cancel the action at each suspension point. Reopen the journal and check it after each one."""
        step = 0
        fired = True
        while fired:
            cancelling = CancelAt(step, self._target, is_late=self.is_late)
            with no_unhandled_errors() as errors:
                run_collecting_errors(self._run_once(step, cancelling, action, check, before), errors)
            fired = cancelling.fired
            step += 1
            assert step < STEPS_MAX
        with no_unhandled_errors() as errors:
            run_collecting_errors(self._run_once(step, None, action, check, before), errors)

    async def _run_once(
        self, step: int, cancelling: CancelAt | None, action: Action, check: Action, before: Action | None
    ) -> None:
        async with journal.open_async(self._path, create=True, clock=Clock(), grace=0) as a:
            if step:
                try:
                    await check(a, f"n{step - 1}")
                except AssertionError as error:
                    error.add_note(f"after step {step - 1}, with outcome {self.outcome!r}")
                    raise
            if cancelling is None:
                assert await asyncio.to_thread(lambda: list(a.store.verify())) == []
                return
            if before is not None:
                await before(a, f"n{step}")
            cancelling.install()

            async def called() -> Any:
                return await action(a, f"n{step}")

            task = asyncio.get_running_loop().create_task(called())
            await asyncio.wait({task})
            await wait_for_other_tasks()
            self.outcome = "cancelled" if task.cancelled() else task.exception() or task.result()
            assert cancelling.fired or not task.cancelled()


CANCELLATIONS = [(target, is_late) for target in ("caller", "background", "all") for is_late in (False, True)]


@pytest.fixture(params=CANCELLATIONS, ids=lambda when: f"{when[0]}-{'late' if when[1] else 'early'}")
def scenario(request: pytest.FixtureRequest, tmp_path: Path) -> Scenario:
    return Scenario(tmp_path / "journal", request.param[0], is_late=request.param[1])


@pytest.fixture(params=["plain", "coroutine", pytest.param("awaitable", marks=pytest.mark.slow(nightly=True))])
def deliveries(request: pytest.FixtureRequest) -> DeliveryLog:
    return DeliveryLog(request.param)


async def failing() -> None:
    raise Boom


async def leave_open(a: AsyncJournal, name: str) -> None:
    with pytest.raises(EffectUnresolvedError):
        await a.effect(name, run=failing, reconcile=unused())


def test_cancelled_effect_is_recorded_consistently_with_provider(scenario: Scenario, deliveries: DeliveryLog) -> None:

    async def check(a: AsyncJournal, name: str) -> None:
        record = await a.get_effect(name)
        is_accepted = record is not None and record.phase == "accepted"
        assert is_accepted == (name in deliveries.returned)
        assert is_accepted or scenario.outcome == "cancelled"
        again = await a.effect(name, run=deliveries.run(name), reconcile=deliveries.find(name))
        assert isinstance(again, Accepted)
        assert again.proof == f"proof of {name}"
        assert deliveries.delivered.count(name) == 1

    scenario.each_step(lambda a, name: a.effect(name, run=deliveries.run(name), reconcile=unused()), check)


def test_cancelled_reconcile_never_duplicates_delivery(scenario: Scenario, deliveries: DeliveryLog) -> None:
    was_delivered = scenario.is_late != deliveries.is_plain

    async def before(a: AsyncJournal, name: str) -> None:
        await leave_open(a, name)
        deliveries.delivered.extend([name] * was_delivered)

    async def check(a: AsyncJournal, name: str) -> None:
        record = await a.get_effect(name)
        assert record is not None
        if record.phase == "accepted":
            assert name in (deliveries.lookups if was_delivered else deliveries.returned)
        else:
            assert record.phase in ("intent", "failed")
            assert name not in deliveries.returned
            assert scenario.outcome == "cancelled"
        again = await a.effect(name, run=deliveries.run(name), reconcile=deliveries.find(name))
        assert isinstance(again, Accepted)
        assert deliveries.delivered.count(name) == 1

    scenario.each_step(
        lambda a, name: a.effect(name, run=deliveries.run(name), reconcile=deliveries.find(name)), check, before=before
    )


def test_cancelled_run_effect_completes_on_retry(scenario: Scenario, deliveries: DeliveryLog) -> None:

    async def check(a: AsyncJournal, name: str) -> None:
        record = await a.get_effect(name)
        is_accepted = record is not None and record.phase == "accepted"
        assert is_accepted == (name in deliveries.returned)
        assert is_accepted or scenario.outcome == "cancelled"
        assert await a.run_effect(name, deliveries.run(name)) == f"proof of {name}"
        record = await a.get_effect(name)
        assert record is not None
        assert deliveries.delivered.count(name) <= record.attempts
        assert deliveries.returned.count(name) == 1

    scenario.each_step(lambda a, name: a.run_effect(name, deliveries.run(name)), check)


def test_cancelled_step_is_recorded_if_body_returned(scenario: Scenario, deliveries: DeliveryLog) -> None:

    async def check(a: AsyncJournal, name: str) -> None:
        assert name in deliveries.returned or scenario.outcome == "cancelled"
        assert await a.step(name, deliveries.run(name)) == f"proof of {name}"
        assert deliveries.returned.count(name) == 1

    scenario.each_step(lambda a, name: a.step(name, deliveries.run(name)), check)


def test_cancelled_append_is_atomic(scenario: Scenario) -> None:

    async def check(a: AsyncJournal, name: str) -> None:
        found = [c async for c in a.read(name)]
        assert found or scenario.outcome == "cancelled"
        again = await a.append(name, {"n": 1}, op_id="one")
        assert isinstance(again, Committed)
        assert (again.sequence, again.repeated) == (1, bool(found))

    scenario.each_step(lambda a, name: a.append(name, {"n": 1}, op_id="one"), check)


def test_cancelled_resolve_and_clear_are_atomic(scenario: Scenario) -> None:

    async def decide(a: AsyncJournal, name: str) -> None:
        record = await a.get_effect(name)
        assert record is not None
        await asyncio.to_thread(
            a.admin.resolve, name, Uncertain(), expected_position=record.position, actor="ann", reason="asked"
        )
        await a.clear_effect(name, reason="retried")

    async def check(a: AsyncJournal, name: str) -> None:
        all_phases = ["intent", "released", "uncertain", "cleared"]
        phases = [event.phase for event in await asyncio.to_thread(a.store.history, name)]
        assert phases == all_phases[: len(phases)]
        assert phases == all_phases or (len(phases) >= 2 and scenario.outcome == "cancelled")

    scenario.each_step(decide, check, before=leave_open)


def test_cancelled_recovery_is_recorded_consistently_with_provider(scenario: Scenario, deliveries: DeliveryLog) -> None:
    """Shutting the loop down must not drop an outcome that shares a commit with the next intent."""
    as_list = scenario.is_late != deliveries.is_plain

    async def append(a: AsyncJournal, name: str) -> None:
        await a.append_all(name, [("one", 1), ("two", 2)])

    def intents(c: Committed) -> Any:
        ask, again = c.effect_key("ask"), c.effect_key("again")
        batch = [
            Intent(ask, run=deliveries.run(ask), reconcile=deliveries.find(ask)),
            Intent(again, run=deliveries.run(again), idempotent="forever"),
        ]
        return batch if as_list else iter(batch)

    async def check(a: AsyncJournal, name: str) -> None:
        records = [record async for record in a.effects(prefix=(name,))]
        for record in records:
            assert (record.phase == "accepted") == (record.key in deliveries.returned), record
            assert record.phase != "intent" or record.reason, record
        assert len(records) == 4 or scenario.outcome == "cancelled"
        settled = await a.recover(0, intents=intents, stream=name)
        assert settled.stopped is None
        for c in [c async for c in a.read(name)]:
            assert deliveries.delivered.count(c.effect_key("ask")) == 1
            assert deliveries.returned.count(c.effect_key("again")) == 1

    scenario.each_step(lambda a, name: a.recover(0, intents=intents, stream=name), check, before=append)


def test_cancelled_compact_and_reset_are_atomic(scenario: Scenario) -> None:

    async def append(a: AsyncJournal, name: str) -> None:
        await a.append_all(name, [(str(number), number) for number in range(1, 4)])

    async def compact_and_reset(a: AsyncJournal, name: str) -> None:
        await asyncio.to_thread(a.store.compact, name, await a.head() - 1)
        await asyncio.to_thread(a.store.reset, name)

    async def check(a: AsyncJournal, name: str) -> None:
        floor, epoch = await asyncio.to_thread(a.store.floor, name), await asyncio.to_thread(a.store.epoch, name)
        left = [c.data async for c in a.read(name, after=floor)]
        assert left == ([] if epoch == 2 else [3] if floor else [1, 2, 3])
        assert epoch == 2 or scenario.outcome == "cancelled"
        assert await asyncio.to_thread(lambda: list(a.store.verify())) == []
        head = await a.head()
        assert await asyncio.to_thread(a.store.compact, name, head) == head
        assert await asyncio.to_thread(lambda: list(a.store.verify())) == []

    scenario.each_step(compact_and_reset, check, before=append)
