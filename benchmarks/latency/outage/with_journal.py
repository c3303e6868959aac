"""Each saga as an event whose steps run in one consumer, with or without the names of their providers."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import journal
from benchmarks.latency.outage.load import Load, Providers, Start, Step

_PROVIDERS = {"pay": "payments", "book": "airline"}
_KEY_SECONDS = 86_400


@contextmanager
def _service(location: str, load: Load, providers: Providers, *, names: dict[str, str]) -> Iterator[Start]:
    def intents(event: journal.Committed) -> Iterator[journal.Intent]:
        for step in event.data["steps"]:
            run = partial(providers.perform, step, event.data["number"])
            yield journal.Intent(event.effect_key(step), run, idempotent=_KEY_SECONDS, provider=names.get(step))

    def start(number: int, steps: tuple[Step, ...]) -> None:
        j.append(f"saga-{number}", {"number": number, "steps": list(steps)}, op_id="start")

    retry = journal.Retry(initial=load.backoff_seconds, maximum=load.backoff_seconds_max)
    with (
        journal.open(location, create=True) as j,
        j.consumer("sagas", intents=intents, concurrency=load.workers, retry=retry),
    ):
        yield start


named = partial(_service, names=_PROVIDERS)
unnamed = partial(_service, names={})
