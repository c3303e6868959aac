"""Each saga as an event whose steps run in one consumer, with or without the names of their providers."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import journal
from benchmarks.latency.outage.load import Load, Providers, Start, Step

_KEY_SECONDS = 86_400


@contextmanager
def _service(location: str, load: Load, providers: Providers, *, has_names: bool) -> Iterator[Start]:
    def intents(event: journal.Committed) -> Iterator[journal.Intent]:
        for step in event.data["steps"]:
            run = partial(providers.perform, step, event.data["number"])
            name = providers.name(step, event.data["number"]) if has_names else None
            yield journal.Intent(event.effect_key(step), run, idempotent=_KEY_SECONDS, provider=name)

    def start(number: int, steps: tuple[Step, ...]) -> None:
        j.append(f"saga-{number}", {"number": number, "steps": list(steps)}, op_id="start")

    retry = journal.Retry(initial=load.backoff_seconds, maximum=load.backoff_seconds_max)
    with (
        journal.open(location, create=True) as j,
        j.consumer("sagas", intents=intents, concurrency=load.workers, retry=retry),
    ):
        yield start


named = partial(_service, has_names=True)
unnamed = partial(_service, has_names=False)
