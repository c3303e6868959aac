"""A backlog for a provider with a rate limit, and the effects for another provider behind it."""

from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import journal
from benchmarks.scale.wide.trial import Trial, done, entered, expect, until

_FEATURE = "`rate_limits`"
_LIMITS = {"sms": 7, "push": 1_300, "chat": 1_000_000}
"""Requests per second. The last limit is never reached, and so shows what the limiter itself costs."""


async def script(trial: Trial) -> None:
    """Send one backlog under each limit, with a cursor of its own."""
    sent: Counter[str] = Counter()

    def intents(limited: str, event: journal.Committed) -> list[journal.Intent]:
        provider = "mail" if event.stream == "newsletter" else limited
        send = trial.effect(partial(sent.update, [provider]))
        return [journal.Intent(event.effect_key(limited), send, provider=provider)]

    async with trial.opened(rate_limits=_LIMITS) as j:
        await done(j.append_across(trial.inputs.operations(trial.size)))
        for provider in ("push", "chat"):
            with trial.timed(_FEATURE, f"A backlog in `recover`, limited to {_LIMITS[provider]:,} per second"):
                result = await done(
                    j.recover(provider, intents=partial(intents, provider), start="beginning", concurrency=8)
                )
            expect("effects", result.ran, trial.size)

        await done(j.recover("sms", intents=partial(intents, "sms"), start="end"))
        await _store_texts_and_a_mail(trial, j)
        async with AsyncExitStack() as stack:
            with trial.timed(_FEATURE, f"A mail, behind a backlog that is limited to {_LIMITS['sms']} per second"):
                consumer = j.consumer("sms", intents=partial(intents, "sms"), concurrency=8)
                await stack.enter_async_context(entered(consumer))
                await until(trial, "the mail was sent", lambda: sent["mail"] == 1)


async def _store_texts_and_a_mail(trial: Trial, j: Any) -> None:
    streams = [*(trial.inputs.new_id() for _ in range(trial.size)), "newsletter"]
    await done(j.append_across((stream, "order", trial.inputs.order()) for stream in streams))
