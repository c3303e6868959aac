"""The tasks of a handler continue in the same order in a replay, so they do not get each other's results."""

import asyncio
import uuid
from collections.abc import Awaitable

import pytest

from tests.support.service import Site
from tests.support.threads import BackgroundCall


@pytest.mark.slow
def test_tasks_keep_their_ids_if_the_main_thread_writes_meanwhile(site: Site) -> None:
    app = site.deploy(concurrency=16)
    created: dict[str, str] = {}

    @app.step
    async def new_id() -> str:
        return uuid.uuid4().hex

    @app.step
    async def price() -> None:
        pass

    @app.effect(match=["part"])
    async def create(part: str, part_id: str) -> None:
        created[part] = part_id

    @app.handler
    async def build(order: int) -> dict[str, str]:
        ids = {}

        async def add(part: str, first: Awaitable[None]) -> None:
            await first
            ids[part] = await new_id()
            await create(part, ids[part])

        for stage in range(5):
            await asyncio.gather(
                add(f"{order}a{stage}", app.publish_async("stage", stage)), add(f"{order}b{stage}", price())
            )
        await app.sleep_async("pause", 60)
        return ids

    def serve_requests() -> None:
        while len(created) < 200:
            app.journal.append("clicks", 1, op_id=uuid.uuid4())

    jobs = build.submit_all((str(order), order) for order in range(20))
    with app.worker():
        thread = BackgroundCall(serve_requests)
        serve_requests()
        thread.result()
    site.run()

    assert {part: part_id for job in jobs for part, part_id in job.result(0).items()} == created
