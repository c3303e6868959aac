"""Two journals receive the same calls, but only one is pruned. They agree on everything that was not pruned."""

import os
import tempfile
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings, strategies as st

import journal
from journal import Accepted, EffectFailedError, EffectUnresolvedError, Journal, JournalError, NotPerformed, Uncertain
from journal._base.support.times import to_nanoseconds
from journal._ops.retention import pruning
from journal.errors import EffectPrunedError
from tests.support.stubs import START, Boom, Stub

EXAMPLE_COUNT = {"deep": 1_000, "quick": 15}.get(os.environ.get("HYPOTHESIS_PROFILE", ""), 25)
KEYS: list[Any] = ["a", "ab", ("a", 1), "x" * 520 + "1", "x" * 520 + "2"]
GONE = (EffectPrunedError, "pruned")


ANSWERS: list[Any] = ["m", {"id": 1}, NotPerformed("refused"), Boom("broke")]
FOUND: list[Any] = ["found", None, NotPerformed("not there"), Boom("cannot ask")]
keys, answers, found = st.sampled_from(KEYS), st.sampled_from(ANSWERS), st.sampled_from(FOUND)
calls = st.one_of(
    st.tuples(st.just("append"), st.sampled_from(["s", "t"])),
    st.tuples(st.just("effect"), keys, answers, found),
    st.tuples(st.just("effect"), keys, st.just("m"), st.just("found")),
    st.tuples(st.just("run_effect"), keys, answers),
    st.tuples(st.just("step"), keys),
    st.tuples(st.just("resolve"), keys, st.sampled_from([Accepted("by hand"), Uncertain(), NotPerformed("no")])),
    st.tuples(st.just("clear"), keys),
    st.tuples(st.just("prune"), st.integers(0, 40), st.sets(keys, max_size=2)),
    st.tuples(st.just("prune"), st.just(0), st.just(set())),
    st.tuples(st.just("reopen")),
)


class JournalPair:
    """A journal that prunes and one that does not."""

    def __init__(self, folder: Path) -> None:
        self.now = START
        self._paths = [folder / "prunes", folder / "keeps"]
        self.pruned: set[Any] = set()
        self.pruned_steps: set[Any] = set()
        self.truncated: set[Any] = set()
        """The keys whose earlier events were pruned."""
        self.open()

    def open(self) -> None:
        self.one, self.other = (
            journal.open(path, create=True, clock=lambda: self.now, grace=0) for path in self._paths
        )

    def close(self) -> None:
        self.one.close()
        self.other.close()

    def do(self, call: tuple[Any, ...]) -> None:
        self.now += 1_000
        name, *arguments = call
        if name == "reopen":
            self.close()
            self.open()
        elif name == "prune":
            self.prune(*arguments)
        else:
            one, other = (outcome_of(call_of(j, name, arguments)) for j in (self.one, self.other))
            if name not in ("append", "clear") and arguments[0] in (
                self.pruned_steps if name == "step" else self.pruned
            ):
                assert one == GONE
            else:
                assert one == other, call
            if name == "clear":
                self.truncated |= {arguments[0]} & self.pruned
                self.pruned.discard(arguments[0])

    def prune(self, age: int, kept: set[Any]) -> None:
        before = self.now - age * 1_000 + 1
        due = {
            record.key
            for record in self.other.effects(phase="accepted")
            if to_nanoseconds(record.last_at) < before and record.key not in kept | self.pruned
        }
        steps = {
            entry.fields["key"]
            for entry in self.other.store.log()
            if entry.kind == "durability/step" and to_nanoseconds(entry.at) < before
        }
        count = self.one.store.prune_effects(
            older_than=timedelta(microseconds=age), keep=lambda record: record.key in kept
        )
        assert count == len(due) + len(steps - self.pruned_steps)
        self.pruned_steps |= steps
        self.pruned |= due
        self.truncated |= {
            key
            for key in KEYS
            if (events := self.other.store.history(key))
            and events[-1].phase == "cleared"
            and to_nanoseconds(events[-1].at) < before
        }

    def check(self) -> None:
        one, other = self.one, self.other
        assert one.head() == other.head()
        for after in range(one.head() + 1):
            assert list(one.read(after=after)) == list(other.read(after=after))
        assert comparable(one.effects()) == comparable(
            record for record in other.effects() if record.key not in self.pruned
        )
        assert comparable(one.unfinished()) == comparable(other.unfinished())
        for key in KEYS:
            events = comparable(other.store.history(key))
            if key in self.pruned:
                assert outcome_of(partial(one.store.history, key)) == GONE
                assert outcome_of(partial(one.get_effect, key)) == GONE
            else:
                mine = comparable(one.store.history(key))
                assert mine == (events[len(events) - len(mine) :] if key in self.truncated else events)
                assert comparable([one.get_effect(key)]) == comparable([other.get_effect(key)])
        assert one.store.stats().pruned == len(self.pruned) + len(self.pruned_steps)
        assert list(one.store.verify()) == list(other.store.verify()) == []
        self.check_log()

    def check_log(self) -> None:
        """Check that every position is covered once, and that the remaining records kept their kinds."""
        kinds = {entry.position: entry.kind for entry in self.other.store.log()}
        covered: list[int] = []
        for entry in self.one.store.log():
            covered += range(entry.fields.get("first", entry.position), entry.position + 1)
            assert entry.kind in ("pruned", kinds[entry.position])
        assert covered == list(kinds)


def call_of(j: Journal, name: str, arguments: list[Any]) -> Callable[[], Any]:
    if name == "append":
        return lambda: j.append(arguments[0], 1, op_id=str(j.head()))
    key = arguments[0]
    return {
        "effect": lambda: j.effect(key, run=Stub(arguments[1]), reconcile=Stub(arguments[2])),
        "run_effect": lambda: j.run_effect(key, Stub(arguments[1])),
        "step": lambda: j.step(key, lambda: 1),
        "resolve": lambda: resolve(j, key, arguments[1]),
        "clear": lambda: j.clear_effect(key, reason="again"),
    }[name]


def resolve(j: Journal, key: Any, outcome: Any) -> None:
    record = j.get_effect(key)
    j.admin.resolve(key, outcome, expected_position=record.position if record else 1, actor="ann", reason="seen")


def outcome_of(call: Callable[[], Any]) -> Any:
    """Return the result of a call, or a description of its exception."""
    try:
        return call()
    except EffectPrunedError:
        return GONE
    except (EffectFailedError, EffectUnresolvedError) as error:
        return type(error), error.reason
    except (JournalError, NotPerformed, Boom) as error:
        return type(error), str(error)


def comparable(items: Any) -> list[Any]:
    """Remove the owner, which differs between the journals, and the attempt of a cleared event, which pruning loses."""
    found = []
    for item in items:
        changes = {"attempt": 0} if item is not None and getattr(item, "phase", "") == "cleared" else {}
        found.append(None if item is None else msgspec.structs.replace(item, owner="", **changes))
    return found


@given(st.lists(calls, min_size=5, max_size=40), st.integers(1, 3))
@settings(
    max_examples=EXAMPLE_COUNT,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
def test_pruning_changes_no_other_answer(monkeypatch: pytest.MonkeyPatch, script: list[Any], size: int) -> None:
    monkeypatch.setattr(pruning, "PRUNE_KEYS_MAX", size)
    with tempfile.TemporaryDirectory() as folder:
        pair = JournalPair(Path(folder))
        try:
            for call in script:
                pair.do(call)
            pair.check()
            pair.prune(0, set())
            pair.check()
        finally:
            pair.close()
