"""A snapshot isn't trusted after an edit to the reducer's code, and stays in use after any other edit."""

import contextlib
import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from msgspec.structs import replace

from journal import Journal, Reducer
from tests.support.interpreter import Interpreter
from tests.support.rows import save_snapshot, snapshot_of

Deploy = Callable[..., tuple[Journal, list[int]]]

PRELUDE = """
import dataclasses, enum, functools, math, msgspec
from decimal import Decimal

applied = []
initial = int

def apply(total, event):
    applied.append(event)
    return total + worth(event)
"""
ONE = "def worth(event): return 1"
TWO = "def worth(event): return 2"
CACHED = """
class Cached:
    __module__ = "collections"  # It stands for a library's class, whose code and attributes aren't in the digest.
    def __init__(self, function): self.__wrapped__ = function
    def __call__(self, event): return self.__wrapped__(event)
"""

# Each program counts an event once. It counts it twice if you replace the first text with the second.
EDITS = {
    "literal": ("1", "2", ONE),
    "operator": ("*", "+", "def worth(event): return event * event"),
    "constant": ("1", "2", "rate = 1\ndef worth(event): return rate"),
    "decimal": ("1", "2", "RATE = Decimal('1')\ndef worth(event): return int(RATE)"),
    "table": ("1", "2", "RATES = {'eur': [1]}\ndef worth(event): return RATES['eur'][0]"),
    "enum": ("1", "2", "class Rate(enum.StrEnum): LOW = '1'\ndef worth(event): return int(Rate.LOW)"),
    "fraction": ("1", "2", "from fractions import Fraction\nRATE = Fraction(1)\ndef worth(event): return int(RATE)"),
    "default": ("1", "2", "def worth(event, rate=1): return rate"),
    "keyword": ("a=event", "b=event", "def pick(a=0, b=0): return a + 2 * b\ndef worth(event): return pick(a=event)"),
    "closure": ("1", "2", "def make(rate): return lambda event: rate\nworth = make(1)"),
    "partial": ("1", "2", "worth = functools.partial(lambda event, rate: rate, rate=1)"),
    "comprehension": ("1", "2", "def worth(event): return sum(1 for _ in [event])"),
    "cache": ("1", "2", f"@functools.cache\n{ONE}"),
    "wrapped": ("1", "2", f"{CACHED}@Cached\n{ONE}"),
    "dispatch": ("1", "2", "worth = functools.singledispatch(abs)\nworth.register(int, lambda event: 1)"),
    "handlers": ("1", "2", "handlers = {int: lambda event: 1}\ndef worth(event): return handlers[int](event)"),
    "method": ("1", "2", "class A:\n def a(self, e): return self.b\n b = property(lambda self: 1)\nworth = A().a"),
    "object": ("1", "2", "class A:\n def __init__(s, n): s.n = n\n def __call__(s, e): return s.n\nworth = A(1)"),
    "dataclass": ("1", "2", "@dataclasses.dataclass\nclass A: n: int = 1\ndef worth(event): return A().n"),
    "struct": ("1", "2", "class A(msgspec.Struct): n: int = 1\ndef worth(event): return A().n"),
    "model": ("1", "2", "import pydantic\nclass A(pydantic.BaseModel): n: int = 1\ndef worth(event): return A().n"),
    "module": ("1", "2", "fees = type(math)('fees')\nfees.RATE = 1\ndef worth(event): return fees.RATE"),
    "import": ("floor", "ceil", "from math import floor as whole\ndef worth(event): return whole(1.5)"),
}


@pytest.fixture
def deploy(open_journal: Callable[..., Journal], monkeypatch: pytest.MonkeyPatch) -> Deploy:
    """Return a function that opens the journal with a program, and returns the handle and the events it applies.

    It closes the previous handle, as a restart would.
    """
    handles: list[Journal] = []

    def open_with(source: str) -> tuple[Journal, list[int]]:
        module = run(PRELUDE + source)
        monkeypatch.setitem(sys.modules, "shop", module)
        if handles:
            handles.pop().close()
        handles.append(open_journal(state=Reducer(module.initial, module.apply, int)))
        return handles[0], module.applied

    return open_with


def run(source: str) -> Any:
    module = ModuleType("shop")
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "shop", module)
        exec(source, vars(module))
    return module


def fill(j: Journal, count: int, event: object = 1) -> None:
    """Append events, and save a snapshot after each full hundred."""
    start = j.sequence("s")
    for first in range(start, start + count, 100):
        j.append_all("s", [(str(number), event) for number in range(first, min(first + 100, start + count))])


@pytest.mark.parametrize("before, after, source", EDITS.values(), ids=EDITS)
def test_edit_replays_a_stream_that_has_a_snapshot(deploy: Deploy, before: str, after: str, source: str) -> None:
    fill(deploy(source)[0], 151)
    unchanged, applied = deploy(source)
    assert (unchanged.load("s").state, len(applied)) == (151, 51)

    edited, _ = deploy(source.replace(before, after))

    assert edited.load("s").state == 302


def test_edit_to_an_apply_with_a_decorator_replays_the_stream(deploy: Deploy) -> None:
    source = "import pydantic\n@pydantic.validate_call\ndef apply(total: int, event: int): return total + 1"
    fill(deploy(source)[0], 151)

    assert deploy(source.replace("1", "2"))[0].load("s").state == 302


def test_edit_to_initial_replays_the_stream(deploy: Deploy) -> None:
    fill(deploy(f"{ONE}\ndef initial(): return 0")[0], 151)

    assert deploy(f"{ONE}\ndef initial(): return 1000")[0].load("s").state == 1151


@pytest.mark.parametrize("is_declared_by_reducer", [False, True])
def test_edit_to_a_method_of_an_event_replays_the_stream(
    open_journal: Callable[..., Journal], is_declared_by_reducer: bool
) -> None:
    def open_with(worth: int) -> tuple[Journal, Any]:
        paid = run(f"import msgspec\nclass Paid(msgspec.Struct, tag=True):\n def worth(self): return {worth}").Paid
        reducer = Reducer(int, lambda total, event: total + event.worth(), int)
        if is_declared_by_reducer:
            return open_journal(state=replace(reducer, events=paid)), paid()
        return open_journal(state=reducer, events=paid), paid()

    j, event = open_with(1)
    fill(j, 151, event)
    j.close()

    assert open_with(2)[0].load("s").state == 302


def test_past_state_and_deep_check_ignore_the_snapshot_of_other_code(deploy: Deploy) -> None:
    fill(deploy(ONE)[0], 151)

    j, _ = deploy(TWO)

    assert j.load("s", before=j.head()).state == 300
    assert list(j.store.verify(deep=True)) == []


@pytest.mark.slow
def test_edit_costs_each_process_one_replay_until_the_next_append(deploy: Deploy) -> None:
    count = 1_000
    fill(deploy(ONE)[0], count)
    commented, applied = deploy(f"# Each event counts once.\n{ONE}")
    assert (commented.load("s").state, len(applied)) == (count, 0)

    for _ in range(2):
        j, applied = deploy(TWO)
        assert [j.load("s").state for _ in range(3)] == [2 * count] * 3
        assert len(applied) == count
    fill(j, 1)

    restarted, applied = deploy(TWO)
    assert (restarted.load("s").state, len(applied)) == (2 * count + 2, 0)


@pytest.mark.parametrize(
    "source",
    [
        "\n\n# A comment.\ndef worth(event):\n    # Another one.\n    return 1",
        'def worth(event: int) -> int:\n    """A docstring."""\n    return 1',
        f"LIMIT = 5\ndef unrelated(): return LIMIT\n{ONE}",
    ],
    ids=["comment", "docstring", "unrelated"],
)
def test_edit_beside_the_logic_replays_nothing(deploy: Deploy, source: str) -> None:
    fill(deploy(ONE)[0], 100)

    j, applied = deploy(source)

    assert (j.load("s").state, applied) == (100, [])


@pytest.mark.parametrize(
    "source",
    [
        "calls = 0\ndef worth(event):\n global calls\n calls += 1\n return 1",
        "def make(calls):\n def worth(e):\n  nonlocal calls\n  calls += 1\n  return 1\n return worth\nworth = make(0)",
        "class Stats: calls = 0\ndef worth(event):\n Stats.calls += 1\n return 1",
        "cache = {}\ndef worth(event): return cache.setdefault(event, 1)",
    ],
    ids=["global", "nonlocal", "attribute", "cache"],
)
def test_variable_that_changes_while_a_process_runs_replays_nothing(deploy: Deploy, source: str) -> None:
    fill(deploy(source)[0], 100)

    j, applied = deploy(f"{source}\nworth(7)")

    assert (j.load("s").state, applied) == (100, [])


def test_opening_neither_loads_a_lazy_object_nor_trips_over_an_odd_constant(deploy: Deploy) -> None:
    source = """
class Lazy:
    __class__ = property(lambda self: 1 / 0)
    def __getattr__(self, name): 1 / 0
settings, HUGE, LOOP = Lazy(), 10**5000, []
LOOP.append((LOOP, "\\ud800"))
def worth(event): return 1 if event else (settings.RATE, HUGE, LOOP, missing)
"""
    fill(deploy(source)[0], 100)

    j, applied = deploy(source)

    assert (j.load("s").state, applied) == (100, [])


@pytest.mark.slow
def test_process_with_another_hash_seed_replays_nothing(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source = """
KINDS = {"a", "b", "c", "d", ("e", frozenset("fgh"))}
RATES = {kind: 1 for kind in KINDS}
MISSING = object()
def worth(event): return 0 if event in {"w", "x", "y", "z"} or event in KINDS else RATES.get("a", MISSING)
"""
    replayed = []
    for seed in "123":
        monkeypatch.setenv("PYTHONHASHSEED", seed)
        with contextlib.closing(Interpreter()) as process:
            process.run(PRELUDE + source)
            process.run(f"j = journal.open({str(path)!r}, create=True, state=journal.Reducer(int, apply, int))")
            replayed.append(process.evaluate("j.load('s').state, len(applied)"))
            process.run("j.append_all('s', [(str(number), 1) for number in range(100)]); j.close()")

    assert replayed == [[0, 0], [100, 0], [100, 0]]


@pytest.mark.slow
def test_two_releases_that_take_turns_keep_their_own_states_without_replaying_again(deploy: Deploy, path: Path) -> None:
    new, applied = deploy(TWO)
    with contextlib.closing(Interpreter()) as old:
        old.run(PRELUDE + ONE)
        old.run(f"j = journal.open({str(path)!r}, state=journal.Reducer(int, apply, int))")

        for turn in range(1, 4):
            applied.clear()
            old.run(f"j.append_all('s', [(f'{turn}-{{number}}', 1) for number in range(150)])")
            assert (new.load("s").state, len(applied)) == (2 * (300 * turn - 150), 150)

            old.run("applied.clear()")
            fill(new, 150)
            assert old.evaluate("j.load('s').state, len(applied)") == [300 * turn, 150]


def test_compacted_stream_continues_from_its_snapshot_after_an_edit(deploy: Deploy) -> None:
    old, _ = deploy(ONE)
    fill(old, 100)
    old.store.compact("s", old.head())

    fill(deploy(TWO)[0], 151)

    restarted, applied = deploy(TWO)
    assert (restarted.load("s").state, len(applied)) == (100 + 302, 51)


def test_snapshot_without_a_digest_is_trusted(deploy: Deploy) -> None:
    old, _ = deploy(ONE)
    fill(old, 100)
    save_snapshot(old, replace(snapshot_of(old), code=b""))

    j, applied = deploy(TWO)

    assert (j.load("s").state, applied) == (100, [])


def test_edit_replays_a_snapshot_from_another_version_of_python(deploy: Deploy) -> None:
    old, _ = deploy(ONE)
    fill(old, 100)
    snapshot = snapshot_of(old)
    save_snapshot(old, replace(snapshot, code=bytes([3, 10]) + snapshot.code[2:]))

    assert deploy(TWO)[0].load("s").state == 200
