"""The cost of reading an event, by the number of declared types."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import make_dataclass
from typing import Any, Literal, Union, cast

import msgspec
import pydantic

import journal

EVENTS = 3_000

KINDS: dict[str, Callable[[str], Any]] = {
    "Tagged structs": lambda name: msgspec.defstruct(name, [("cents", int)], tag=True),
    "Dataclasses": lambda name: make_dataclass(name, [("cents", int)]),
    "pydantic models": lambda name: pydantic.create_model(name, type=cast("Any", (Literal[name], name)), cents=int),
}


@contextmanager
def reading(location: str, declare: Callable[[str], Any], count: int) -> Iterator[Callable[[], float]]:
    """Store events of `count` types, and provide a function that reads them and returns the microseconds for each."""
    types = [declare(f"Event{number:02}") for number in range(count)]
    events = [types[number % count](cents=number) for number in range(EVENTS)]

    def read() -> float:
        started = time.process_time()
        found = list(opened.read())
        seconds = time.process_time() - started
        if [each.data for each in found] != events:
            raise RuntimeError(f"the events of {count} types did not read back equal")
        return seconds / EVENTS * 1e6

    with journal.open(location, events=Union[*types], create=True) as opened:
        opened.append_all("stream", [(str(number), event) for number, event in enumerate(events)])
        read()  # Warm up.
        yield read
