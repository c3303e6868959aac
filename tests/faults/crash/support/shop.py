"""A sample `App` whose jobs wait for an approval and then call each kind of provider."""

import asyncio
import contextlib
import uuid
from collections.abc import Callable
from typing import Any, Final, Literal

from journal import App, NotPerformed
from journal.values import JobInfo
from tests.faults.crash.support.service import Workspace
from tests.support.provider import KINDS, Kind

DAY_SECONDS: Final = 86_400
Version = Literal["old", "async", "new"]
"""The "async" version is the old one with coroutines. The new one reverses the effects and renames one of them."""


class Shop(contextlib.AbstractContextManager["Shop"]):
    """The app in one process. Its clock stands at `day`."""

    def __init__(
        self, workspace: Workspace, version: Version = "old", *, day: int = 1, concurrency: int = 1, **options: Any
    ) -> None:
        self.workspace, self.version, self.day = workspace, version, day
        app = self.app = App(
            workspace.path, concurrency=concurrency, clock=lambda: self.day * DAY_SECONDS * 10**9, **options
        )
        effects = [self._declare(kind) for kind in (KINDS[::-1] if version == "new" else KINDS)]

        @app.step
        def invoice_number() -> str:
            return uuid.uuid4().hex

        def fulfil(order: str) -> str:
            if not app.wait_for("approval", timeout=10 * DAY_SECONDS, default=False):
                return "expired"
            invoice = f"{order}/{invoice_number()}"
            for effect in effects:
                effect(invoice)
            app.sleep("returns-period", DAY_SECONDS)
            return invoice

        async def fulfil_async(order: str) -> str:
            if not await app.wait_for_async("approval", timeout=10 * DAY_SECONDS, default=False):
                return "expired"
            invoice = f"{order}/{await asyncio.to_thread(invoice_number)}"
            for effect in effects:
                await effect(invoice)
            await app.sleep_async("returns-period", DAY_SECONDS)
            return invoice

        self.fulfil: Any = app.handler(name="fulfil")(fulfil_async if version == "async" else fulfil)

    def __exit__(self, *_: object) -> None:
        self.app.close()

    def _declare(self, kind: Kind) -> Callable[[str], Any]:
        provider = self.workspace.provider(kind)

        def send(invoice: str) -> str:
            return provider.deliver(invoice)

        async def send_async(invoice: str) -> str:
            return send(invoice)

        name = "renamed" if (self.version, kind) == ("new", "queryable") else kind
        declare = self.app.effect(name=name, idempotent="forever" if kind == "deduplicating" else False)
        effect = declare(send_async if self.version == "async" else send)

        @effect.reconcile
        def find(invoice: str) -> str | None:
            if (message := provider.find(invoice)) is None and kind == "authoritative":
                raise NotPerformed("not found")
            return message

        return effect


def deliveries(workspace: Workspace, order: str) -> list[list[str]]:
    """Return, for each provider, the invoice of every delivery for an order."""
    return [
        [key for key in one.known_keys() if key.startswith(f"{order}/") for _ in one.deliveries(key)]
        for one in workspace.providers()
    ]


def finish(workspace: Workspace, *versions: Version) -> list[JobInfo]:
    """Run each version for a few days, check the journal, and return the jobs.

    A crash between an intent and a queryable provider parks the job. This function resolves it as an operator would.
    """
    jobs, unfinished = [], []
    for index, version in enumerate(versions, 1):
        with Shop(workspace, version, day=100 * index) as shop:
            j = shop.app.journal
            for _ in range(5):
                shop.day += 1
                shop.app.recover()
                for job in shop.app.jobs(status="parked"):
                    if job.reason == "uncertain" and job.key and (record := j.record(job.key)):
                        assert job.key[3] in ("queryable", "renamed")
                        j.resolve(
                            job.key, NotPerformed("not found"), expected_position=record.position, reason="checked"
                        )
            head = j.head()
            shop.app.recover()
            assert j.head() == head
            assert list(j.verify()) == []
            jobs, unfinished = list(shop.app.jobs()), j.unfinished()
    assert [record for record in unfinished if (record.phase, record.guarantee) == ("intent", "at_most_once")] == []
    return jobs
