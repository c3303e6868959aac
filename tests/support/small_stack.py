"""Passes deeply nested values to a journal in a thread with a small stack. Run it in a process of its own."""

import collections
import dataclasses
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import msgspec
import pydantic
import pytest

import journal

STACK_BYTES = 256 * 1024


class Struct(msgspec.Struct):
    inner: Any


@dataclasses.dataclass
class Dataclass:
    inner: Any


class Model(pydantic.BaseModel):
    inner: Any


def nest(wrap: Callable[[Any], Any], depth: int) -> Any:
    value = None
    for _ in range(depth):
        value = wrap(value)
    return value


def deep_values(depth: int) -> list[tuple[Any, Any]]:
    """Return pairs of a declared type and a value."""
    lists = nest(lambda inner: [inner], depth)
    cycle: list[Any] = []
    cycle += [cycle, cycle]
    return [
        (Any, lists),
        (Any, cycle),
        (Any, nest(lambda inner: {"a": inner}, depth)),
        (Any, nest(lambda inner: (inner,), depth)),
        (Any, nest(lambda inner: collections.OrderedDict(a=inner), depth)),
        (list[int], lists),
        (Struct, nest(Struct, depth)),
        (Dataclass, nest(Dataclass, depth)),
        (Model, Model(inner=lists)),
        (Model, Model(inner=nest(lambda inner: collections.deque([inner]), depth))),
        (Model, nest(lambda inner: Model(inner=inner), depth)),
    ]


def assert_rejected(annotation: Any, value: Any) -> None:
    with journal.open(":memory:", events=annotation) as j:
        with pytest.raises(journal.errors.InvalidOperationError, match="nested deeper"):
            j.append("s", value, op_id="1")
        with pytest.raises(TypeError, match="nested deeper"):
            j.run_effect("request", lambda: 1, request=value)
        with pytest.raises(TypeError, match="nested deeper"):
            j.step("result", lambda: value, returns=annotation)


def check_raw_json_and_the_limit() -> None:
    with journal.open(":memory:") as j:
        with pytest.raises(journal.errors.InvalidOperationError, match="nested deeper"):
            j.append("s", msgspec.Raw(b"[" * 900 + b"]" * 900), op_id="1")
        deepest = nest(lambda inner: {"a": inner}, 128)
        j.append("s", deepest, op_id="1")
        assert j.run_effect("deepest", lambda: deepest, request={"argument": deepest}) == next(j.read()).data


if __name__ == "__main__":
    # The values are built and freed in the main thread, so that only the journal runs on the small stack.
    checks: list[Callable[[], None]] = [
        partial(assert_rejected, *case) for depth in (130, 250, 900, 2_000) for case in deep_values(depth)
    ]
    threading.stack_size(STACK_BYTES)
    with ThreadPoolExecutor(1) as pool:
        for check in checks:
            pool.submit(check).result()
        pool.submit(check_raw_json_and_the_limit).result()
