"""A script whose rows fail or get corrected, shared effects, and a consumer with one provider that is down."""

from collections import Counter
from contextlib import AsyncExitStack
from datetime import timedelta
from functools import partial
from typing import Any

import journal
from benchmarks.scale.wide.trial import ASYNC, Trial, done, entered, expect, silent_logger, until
from journal.testing import ManualClock

_SCRIPTS = "`recover` with `keep_going`"
ANSWERS = ["deferred", "paid", "rejected", "paid", "paid"]
"""What the bank says to each row, in turn."""


class RejectedError(Exception):
    """The bank's definite "no"."""


def pay(answer: str) -> str:
    """Act like a bank that gives one of the `ANSWERS`."""
    if answer == "deferred":
        raise journal.NotPerformed("try again tomorrow")
    if answer == "rejected":
        raise RejectedError("no such account")
    return answer


def _payouts(trial: Trial, event: journal.Committed) -> list[journal.Intent]:
    answer = event.data.note
    send = trial.effect(partial(pay, answer))
    return [
        journal.Intent(("pay", event.stream), send, request=answer, permanent=RejectedError, provider="bank"),
        journal.Intent(("mail", event.stream), trial.returning("sent"), provider="mail"),
    ]


async def script(trial: Trial) -> None:
    """Run each scenario on one journal, with a cursor of its own."""
    clock = ManualClock()
    silent = silent_logger()
    async with trial.opened(clock=clock, logger=silent) as j:
        await _run_script(trial, j, clock)
        await _share(trial, j)
    async with trial.opened(logger=silent) as j:
        await _consume_in_outage(trial, j)


async def _store(trial: Trial, j: Any, notes: dict[str, str]) -> list[journal.Committed]:
    """Append an order with a given note to each stream."""
    orders = {stream: trial.inputs.order() for stream in notes}
    for stream, order in orders.items():
        order.note = notes[stream]
    return list(await done(j.append_across((stream, trial.inputs.new_id(), orders[stream]) for stream in orders)))


async def _run_script(trial: Trial, j: Any, clock: ManualClock) -> None:
    answers = {trial.inputs.new_id(): answer for answer in ANSWERS * (trial.size // len(ANSWERS))}
    rejected = [row for row, answer in answers.items() if answer == "rejected"]
    deferred = Counter(failed=list(answers.values()).count("deferred"))

    async def run(call: str, expected: Counter[str]) -> None:
        clock.advance(timedelta(days=1))
        with trial.timed(_SCRIPTS, call):
            result = await done(j.recover("payouts", intents=partial(_payouts, trial), keep_going=True))
        expect("rows that are left", Counter(item.state for item in result.left), expected)

    await _store(trial, j, answers)
    for call in ("A first run, with deferred and rejected rows", "A second run, with the same rows"):
        await run(call, deferred + Counter({"failed-permanently": len(rejected)}))
    if trial.interface != ASYNC:  # `admin` only has blocking methods.
        with trial.timed("Status and listings", "`admin.status`, with many problems"):
            status = j.admin.status()
        expect("there are problems", bool(status.problems), expected=True)
    await _store(trial, j, dict.fromkeys(rejected, "paid"))
    await run("A third run, with the rejected rows corrected", deferred)


async def _share(trial: Trial, j: Any) -> None:
    def receipt(event: journal.Committed) -> list[journal.Intent]:
        return [journal.Intent(event.effect_key("receipt"), trial.returning("sent"), shared=True)]

    for name in ("first", "second"):
        await done(j.recover(name, intents=receipt, start="end"))
    await done(j.append_across(trial.inputs.operations(trial.size)))
    for name, expected in (("first", trial.size), ("second", 0)):
        with trial.timed("`recover`", f"`shared=True`, the {name} cursor"):
            settled = await done(j.recover(name, intents=receipt))
        expect(f"effects that the {name} cursor ran", settled.ran, expected)


async def _consume_in_outage(trial: Trial, j: Any) -> None:
    sent: list[int] = []

    def call(event: journal.Committed) -> None:
        pay(event.data.note)
        sent.append(event.position)

    def intents(event: journal.Committed) -> list[journal.Intent]:
        provider = "bank" if event.data.note == "deferred" else f"mail-{event.position % 3}"
        return [journal.Intent(event.effect_key("call"), trial.effect(partial(call, event)), provider=provider)]

    await done(j.recover("outage", intents=intents, start="end"))
    notes = {trial.inputs.new_id(): note for note in ["deferred", "paid"] * (trial.size // 2)}
    await _store(trial, j, notes)
    async with AsyncExitStack() as stack:
        with trial.timed("Consumers", "A backlog for three providers, beside one that is down"):
            await stack.enter_async_context(entered(j.consumer("outage", intents=intents, concurrency=8)))
            # The cursor can't tell, because it stays behind the provider that is down.
            await until(trial, "the other providers' effects have run", lambda: len(sent) == len(notes) // 2)
