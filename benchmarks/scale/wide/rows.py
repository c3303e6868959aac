"""A script that passes its whole list every night, while rows fail, get corrected and disappear."""

from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from functools import partial
from typing import Any

import journal
from benchmarks.scale.wide.failures import ANSWERS, RejectedError, pay
from benchmarks.scale.wide.trial import Trial, done, expect, silent_logger
from journal.testing import ManualClock

_RUN, _PREVIEW = "`run_rows`", "`preview_rows`"


def _payouts(trial: Trial, row: journal.Row) -> Iterator[journal.Intent]:
    if row.data is not None:
        answer = row.data.note
        send = trial.effect(partial(pay, answer))
        yield journal.Intent(("pay", row.id), send, request=answer, permanent=RejectedError, provider="bank")
        yield journal.Intent(("mail", row.id), trial.returning("sent"), provider="mail")


async def script(trial: Trial) -> None:
    """Preview and run one night after another."""
    clock = ManualClock()
    rows = trial.inputs.noted_orders(ANSWERS * (trial.size // len(ANSWERS)))
    share = len(rows) // len(ANSWERS)
    as_generator = partial(_payouts, trial)

    def as_list(row: journal.Row) -> list[journal.Intent]:
        return list(as_generator(row))

    async with trial.opened(events=trial.model.order | None, clock=clock, logger=silent_logger()) as j:

        async def run_night(
            call: str, plans: dict[str, int], left: int, intents: Callable[..., Any] = as_list, concurrency: int = 1
        ) -> None:
            clock.advance(timedelta(days=1))
            with trial.timed(_PREVIEW, call):
                found = await done(j.preview_rows("payouts", rows, remove_missing=share))
            expect("plans", Counter(found.values()), Counter(plans))
            options = {"intents": intents, "concurrency": concurrency, "remove_missing": share}
            with trial.timed(_RUN, call):
                report = await done(j.run_rows("payouts", rows, **options))
            expect("rows that are left", len(report.left), left)

        await run_night("A first night, with deferred and rejected rows", {"new": len(rows)}, 2 * share)
        await run_night("The same rows", {"unfinished": 2 * share}, 2 * share)
        for order in rows.values():
            order.note = order.note.replace("rejected", "paid")
        await run_night("The rejected rows corrected", {"unfinished": share, "edited": share}, share)
        rows = {row_id: order for row_id, order in rows.items() if order.note == "paid"}
        await run_night("The deferred rows removed", {"removed": share}, 0)
        await run_night("Nothing to do", {}, 0)
        rows |= trial.inputs.noted_orders(["paid"] * share)
        await run_night("New rows, with a generator as `intents`", {"new": share}, 0, as_generator)
        rows |= trial.inputs.noted_orders(["paid"] * trial.size)
        await run_night("New rows, `concurrency=8`", {"new": trial.size}, 0, concurrency=8)
