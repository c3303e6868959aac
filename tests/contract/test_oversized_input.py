"""Input that would exhaust the memory, or never end, is refused before that happens."""

import dataclasses
import hashlib
import itertools
import subprocess
import sys
from collections import OrderedDict
from collections.abc import Callable, Iterator
from datetime import timedelta
from typing import Any

import msgspec
import pydantic
import pytest

from journal import Journal, Transaction
from journal._base.codec.payloads import Codec
from journal.errors import InvalidOperationError
from tests.support.platforms import needs_proc
from tests.support.stubs import Stub, unused

pytestmark = pytest.mark.lmdb

MEGABYTE = "x" * 10**6


class StructPair(msgspec.Struct):
    left: Any
    right: Any


@dataclasses.dataclass
class DataclassPair:
    left: Any
    right: Any


class PydanticPair(pydantic.BaseModel):
    left: Any
    right: Any


PAIRS: dict[str, Callable[[Any], Any]] = {
    "list": lambda part: [part, part],
    "tuple": lambda part: (part, part),
    "dict": lambda part: {"left": part, "right": part},
    "dict subclass": lambda part: OrderedDict(left=part, right=part),
    "struct": lambda part: StructPair(part, part),
    "dataclass": lambda part: DataclassPair(part, part),
    "pydantic": lambda part: PydanticPair(left=part, right=part),
}


def nested_pairs(kind: str, levels: int) -> Any:
    value = 1
    for _ in range(levels):
        value = PAIRS[kind](value)
    return value


def ignore(tx: Transaction, value: Any) -> None:
    pass


@pytest.mark.parametrize("kind", PAIRS)
def test_forty_nested_pairs_of_one_part_are_refused(j: Journal, kind: str) -> None:
    value = nested_pairs(kind, 40)

    with pytest.raises(InvalidOperationError, match="over 16,777,216 parts"):
        j.append("s", value, op_id="1")
    with pytest.raises(TypeError, match="over 16,777,216 parts"):
        j.execute(ignore, value, key="1")
    with pytest.raises(TypeError, match="over 16,777,216 parts"):
        j.effect("k", run=unused(), request=value)

    assert j.head() == 0


def test_long_text_that_is_shared_a_million_times_is_refused_before_it_is_hashed(j: Journal) -> None:
    value: list[Any] = ["x" * 10_000]
    for _ in range(20):
        value = [value, value]

    with pytest.raises(TypeError, match="bytes of text"):
        j.execute(ignore, value, key="1")


UNDER_A_MEMORY_CAP = """
import asyncio, datetime, resource, journal

resource.setrlimit(resource.RLIMIT_AS, (2 * 10**9, 2 * 10**9))

class Markup(str):
    pass

def ignore(tx, value):
    pass

def report(call):
    try:
        call()
    except Exception as error:
        print(error)

async def send_async(value):
    async with journal.open_async(":memory:") as j:
        await j.effect("k", run=str, request=value)

text = "x" * 10_000_000
value = {value}
with journal.open(":memory:") as j:
    for call in [{calls}]:
        report(call)
"""
HASHING_CALLS = """
    lambda: j.effect("k", run=str, request=value),
    lambda: j.execute(ignore, value, key="1"),
    lambda: asyncio.run(send_async(value)),
"""
STORING_CALLS = """
    lambda: j.append("s", value, op_id="1"),
    lambda: j.schedule("s", value, op_id="2", after=datetime.timedelta(days=1)),
    lambda: j.step("step", lambda: value),
    lambda: j.run_effect("result", lambda: value, idempotent="forever"),
"""


def errors_under_a_memory_cap(value: str, calls: str) -> str:
    program = UNDER_A_MEMORY_CAP.format(value=value, calls=calls)
    return subprocess.check_output([sys.executable, "-c", program], text=True)


@pytest.mark.slow
@needs_proc
@pytest.mark.parametrize(
    "value",
    [
        "[text] * 300",
        "(text,) * 300",
        "[Markup(text)] * 300",
        "[memoryview(text.encode())] * 300",
        "[{text: number} for number in range(300)]",
        "[[{text: number}] for number in range(300)] + [Markup()]",
        "text * 100",
    ],
)
def test_gigabytes_of_text_are_refused_instead_of_crashing_the_process(value: str) -> None:
    errors = errors_under_a_memory_cap(value, HASHING_CALLS + STORING_CALLS)

    assert errors.count("over 250,000,000 bytes of text") == 3, errors
    assert errors.count("over 100,000,000 bytes of text") == 4, errors


@pytest.mark.slow
@needs_proc
@pytest.mark.parametrize(
    "value, call, problem",
    [
        ("(text,) * 300", "j.effect(value, run=str)", "is too long: 10000000 bytes"),
        ("{str(n): text for n in range(300)}", "j.append('s', 1, op_id='1', metadata=value)", "metadata is too large"),
    ],
    ids=["key", "metadata"],
)
def test_key_or_metadata_of_gigabytes_is_refused_before_it_is_encoded(value: str, call: str, problem: str) -> None:
    assert problem in errors_under_a_memory_cap(value, f"lambda: {call}")


def test_effect_whose_request_was_too_large_runs_once_with_an_id_instead(j: Journal) -> None:
    upload = Stub("stored")
    with pytest.raises(TypeError, match="store large content elsewhere, and refer to it by an ID"):
        j.run_effect("upload", upload, request=[MEGABYTE] * 251)

    assert [j.run_effect("upload", upload, request="file-7") for _ in range(2)] == ["stored"] * 2
    assert len(upload.calls) == 1


@pytest.mark.slow
def test_request_may_be_larger_than_a_write_and_keeps_its_digest() -> None:
    form = b"[%b]" % b",".join([b'"%b"' % MEGABYTE.encode()] * 110)

    assert hashlib.sha256(form).digest().startswith(Codec().fingerprint([MEGABYTE] * 110))


def test_value_with_shared_parts_is_stored_in_full(j: Journal) -> None:
    value = nested_pairs("dict", 8)

    j.append("s", value, op_id="1")

    assert [event.data for event in j.read("s")] == [value]


@dataclasses.dataclass
class Node:
    children: list["Node"]
    parent: "Node | None" = dataclasses.field(default=None, compare=False)


def test_request_may_have_cycles_through_fields_that_are_not_compared(j: Journal) -> None:
    root = Node([])
    root.children += [Node([], root), Node([], root)]

    assert j.run_effect("k", lambda: "sent", request=root, idempotent="forever") == "sent"


@pytest.mark.parametrize(
    "value",
    [[MEGABYTE] * 900, dict.fromkeys(map(str, range(900)), MEGABYTE), [{MEGABYTE: 1}] * 900],
    ids=["items", "values", "keys"],
)
def test_event_of_900_megabytes_is_refused_without_being_encoded(j: Journal, value: Any) -> None:
    with pytest.raises(InvalidOperationError, match="over 100,000,000 bytes of text"):
        j.append("s", value, op_id="1")


def append_900_megabytes(tx: Transaction) -> None:
    for _ in range(900):
        tx.append("s", MEGABYTE)


def schedule_900_megabytes(tx: Transaction) -> None:
    for _ in range(900):
        tx.schedule("s", MEGABYTE, after=timedelta(days=1))


def events(count: int, data: Any) -> Iterator[tuple[str, Any]]:
    return ((str(number), data) for number in range(count))


WRITES: dict[str, Callable[[Journal], object]] = {
    "append_all": lambda j: j.append_all("s", events(900, MEGABYTE)),
    "append_across": lambda j: j.append_across(("s", *event) for event in events(900, MEGABYTE)),
    "command": lambda j: j.execute(append_900_megabytes, key="1"),
    "timers": lambda j: j.execute(schedule_900_megabytes, key="1"),
}


@pytest.mark.slow
@pytest.mark.parametrize("write", WRITES)
def test_write_of_900_megabytes_is_refused_at_the_event_that_passes_the_limit(j: Journal, write: str) -> None:
    with pytest.raises(ValueError, match=r"limited to 100 MB.* at event 100\. Split it"):
        WRITES[write](j)

    assert j.head() == 0


@pytest.mark.slow
def test_actor_counts_for_each_event_of_a_write(j: Journal) -> None:
    with pytest.raises(ValueError, match="limited to 100 MB"):
        j.append_all("s", events(25_000, 1), actor="a" * 4_000)


@pytest.mark.slow
def test_endless_batch_is_refused(j: Journal) -> None:
    with pytest.raises(ValueError, match=r"250,000 events.* at event 250,001"):
        j.append_all("s", itertools.repeat(("1", 1)))
