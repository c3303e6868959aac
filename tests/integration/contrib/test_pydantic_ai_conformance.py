"""Pydantic AI's own conformance suite. No cell is declared limited, refused or broken."""

from functools import partial
from typing import Any

import pytest
from pydantic_ai.durable_exec import conformance

from journal import App, Retry
from journal.contrib.pydantic_ai import JournalDurability
from journal.testing import ManualClock


class Engine:
    """Keeps the job unfinished after each run, so that it can be replayed."""

    name = "effect-journal"

    def __init__(self, app: App, clock: ManualClock) -> None:
        self.app = app
        self.clock = clock
        self.outputs: list[str] = []

    def durability(self) -> JournalDurability:
        return JournalDurability(self.app, retry=Retry(attempts=2))

    async def run(self, agent: Any, prompt: str) -> Any:
        @self.app.handler
        async def answer(prompt: str) -> None:
            self.outputs.append((await agent.run(prompt)).output)
            await self.app.sleep_async(f"pause-{self.clock.now}", 1)

        self.submit = partial(answer.submit, prompt, id="1")
        return await self.execute()

    async def recover(self, run: Any, *, after: int | None = None) -> Any:
        if after is None:
            return await self.execute()
        kept = self.units()[:after]
        with self.app.override(":memory:"):  # A log cannot be truncated, so copy its first results.
            for unit in kept:
                self.copy(*unit)
            return await self.execute()

    async def execute(self) -> Any:
        job = self.submit()
        self.clock.advance(1)
        await self.app.recover_async()
        assert (job.info().error, job.info().reason) == (None, "sleep")
        assert {key[0].rpartition(".")[2] for key, _ in self.units()} == {"step", "tool"}
        return conformance.EngineRun("1", self.outputs.pop(), [str(unit) for unit in self.units()])

    def units(self) -> list[tuple[Any, Any]]:
        """Return the key and result of each step and effect, in log order."""
        return [
            (entry.fields["key"], entry.fields.get("proof") or entry.fields["value"])
            for entry in self.app.journal.log()
            if entry.kind == "durability/step" or entry.fields.get("phase") == "accepted"
        ]

    def copy(self, key: Any, result: Any) -> None:
        if key[0].endswith(".step"):
            self.app.journal.step(key, lambda: result)
        else:
            self.app.journal.effect(key, run=lambda: result)


class TestConformance(conformance.DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self) -> str:
        return "asyncio"

    @pytest.fixture
    def engine(self, app: App, clock: ManualClock) -> Engine:
        return Engine(app, clock)
