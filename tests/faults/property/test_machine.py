"""A state machine that applies the same calls, restarts and crashes to a journal and to the reference model."""

import copy
import os
import random
import shutil
from collections.abc import Callable
from datetime import datetime
from typing import Any

import pytest
from hypothesis import HealthCheck, settings, strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

from journal import Accepted, AlreadyCommitted, Committed, Journal, JournalError, NotPerformed, Refused, Settled
from journal._base.support.times import to_datetime
from journal.testing.memory import memory_directory
from tests.support.async_adapter import AsyncFacade
from tests.support.processes import KILLED, Processes
from tests.support.stubs import Boom, RecordingLogger

from .model import (
    Crashed,
    ExpectedError,
    Interrupted,
    Key,
    Model,
    Operation,
    PlannedIntent,
    RecoveryResult,
    Script,
    Triple,
    starts_with,
)
from .scripts import (
    Plan,
    collecting,
    crash_in,
    intent_of,
    key_tag,
    open_quietly,
    outcome_of,
    planned,
    report_length,
    scripted,
)

EXAMPLE_COUNT, STEP_COUNT, STEP_COUNT_MIN = {
    "deep": (1_500, 60, 50_000),
    "quick": (20, 30, 0),
}.get(os.environ.get("HYPOTHESIS_PROFILE", ""), (20, 40, 300))
"""The number of examples, the steps per example and the minimum total number of steps."""

LONG = "x" * 520
KEYS: list[Key] = [
    "a",
    "ab",
    "b-1",
    LONG + "1",
    LONG + "b-2",
    ("a",),
    ("a", 1),
    ("b-1", 1),
    ("b-1", "1"),
    (7, LONG),
    ("s", 1, "1"),
]
"""A small set, so that calls collide.

Keys with `b-` are first called with a request. The last belongs to an operation.
"""

PREFIXES: list[Key] = ["a", LONG, ("a",), ("b-1",), (7,)]
STREAMS = ["s", "t"]
REDUCERS: list[dict[str, int]] = [{"s": 2, "t": 5}, {"s": 100, "t": 1}, {"s": 3}, {}]
"""For the streams that have a reducer, the number of operations between snapshots."""
BY_KEY = key_tag(STREAMS)
IMPORTED_AT = 1_600_000_000_000_000_000

VALUES: list[Any] = [None, 1, "text", [1, {"a": None}], {"b": 1.5, "a": "é"}]
OUTCOMES: list[Script] = [*(("accepted", value) for value in VALUES[:2]), ("uncertain",), ("failed",)]
BODIES: list[Script] = [
    *(("returns", value) for value in VALUES),
    ("raises",),
    ("interrupts",),
    ("absent",),
    ("unserializable",),
]
# The model does not cover resolving an effect as not performed while it runs.
RUNS: list[Script] = [*BODIES, *(("resolved", outcome) for outcome in OUTCOMES if outcome[0] != "failed")]
RECONCILES: list[Script] = [
    *(("finds", value) for value in VALUES[:3]),
    ("nothing",),
    ("absent",),
    ("absent",),
    ("raises",),
    ("interrupts",),
    ("unserializable",),
]
REQUESTS: list[Any] = [None, {"x": 1, "y": 2}, {"y": 2, "x": 1}, {"x": 1, "y": 3}]

keys = st.sampled_from(KEYS)
outcomes, bodies, runs, reconciles, requests = map(st.sampled_from, (OUTCOMES, BODIES, RUNS, RECONCILES, REQUESTS))
contents = st.integers(0, len(KEYS) ** 2).map(lambda number: {"keys": sorted({number % 7, number // 7 % 11} - {10})})
triples = st.tuples(st.sampled_from(STREAMS), st.integers(1, 12).map(str), contents)
positions = st.integers(-1, 12)
seeds = st.integers(0, 2**16)

step_count = 0
fork_server: Processes


def is_bound(key: Key) -> bool:
    """Return whether the key is called with a request."""
    return "b-" in (key if isinstance(key, str) else str(key[0]))


def capture(call: Callable[[], Any]) -> Any:
    """Return the result or the exception of a call as a tuple."""
    try:
        return ("returned", call())
    except (KeyboardInterrupt, Interrupted):
        return ("interrupted",)
    except ExpectedError as expected_error:
        return ("raised", expected_error.name, expected_error.fields)
    except JournalError as error:
        return ("raised", type(error).__name__, error)
    except (Boom, NotPerformed, Refused, TypeError, ValueError) as error:
        return ("raised", type(error).__name__, error)


def compare(model: Callable[[], Any], real: Callable[[], Any]) -> Any:
    """Call the journal and then the model. Assert that they give the same result, and return it."""
    actual = capture(real)
    expected = capture(model)
    if expected[0] == "raised":
        assert actual[:2] == expected[:2], (expected, actual)
        assert {name: getattr(actual[2], name) for name in expected[2]} == expected[2]
    else:
        assert actual == expected
    return expected


def plain_operation(c: Any) -> tuple[Any, ...]:
    if isinstance(c, AlreadyCommitted):
        return (c.stream, c.sequence, c.position, c.op_id, c.actor)
    assert isinstance(c, Committed)
    return (c.stream, c.sequence, c.position, c.op_id, c.actor, c.at_ns, c.data, c.epoch, c.repeated)


def plain_outcome(outcome: Any) -> tuple[Any, ...]:
    return ("accepted", outcome.proof, outcome.via) if isinstance(outcome, Accepted) else ("uncertain",)


def plain_record(record: Any) -> tuple[Any, ...]:
    """Return the specified fields of a model or journal record."""
    is_settled = record.phase == "accepted"
    return (
        record.key,
        record.guarantee,
        record.phase,
        record.attempts,
        record.proof if is_settled else None,
        record.via if is_settled else None,
    )


def plain_event(event: Any) -> tuple[Any, ...]:
    """Return the specified fields of a model or journal event."""
    return (
        event.position,
        event.at if isinstance(event.at, datetime) else to_datetime(event.at),
        event.phase,
        None if event.phase == "cleared" else event.attempt,
        event.proof if event.phase == "accepted" else None,
        event.via if event.phase in ("accepted", "uncertain") or event.via == "resolve" else None,
        event.reason if event.via == "resolve" or event.phase == "cleared" or event.attempt == 0 else None,
    )


class JournalMachine(RuleBasedStateMachine):
    """Compares a `Journal` with the model."""

    divisor = 1
    """The example and step counts are divided by this number."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = memory_directory()
        self.path = self.directory / "journal"
        self.model = Model(1_700_000_000_000_000_000)
        self.reducers: dict[str, int] = {}
        self.has_tag = False
        self.has_restarted = False
        self.j = self.open()
        self.calls: list[str] = []

    def open(self, **options: Any) -> Journal:
        return open_quietly(self.path, clock=lambda: self.model.now, **options)

    def reopen(self, **options: Any) -> None:
        self.j.close()
        reducers = [collecting(*each) for each in self.reducers.items()]
        self.j = self.open(state=reducers, tags=[BY_KEY] if self.has_tag else [], **options)
        self.copy_tag_records()

    def copy_tag_records(self) -> None:
        """Give the model the records of tags with which the last call began. The API does not specify their number."""
        for entry in self.j.store.log(after=self.model.head):
            if entry.kind != "tags":
                break
            self.model.add_tag_record()

    def teardown(self) -> None:
        self.j.close()
        shutil.rmtree(self.directory)

    def compare(self, model: Callable[[], Any], real: Callable[[], Any]) -> Any:
        """Compare the results of a call and the callbacks that it invoked."""
        global step_count
        step_count += 1
        self.model.now += 1
        self.model.calls, self.calls = [], []

        def after_tag_records() -> Any:
            self.copy_tag_records()
            return model()

        result = compare(after_tag_records, real)
        assert self.calls == self.model.calls
        return result

    def request(self, key: Key, drawn: Any) -> Any:
        """Return a request with specified behaviour. The first call of a key decides whether it has one."""
        record = self.model.records.get(key)
        if record is None or record.request is None:
            return (drawn or {"x": 1, "y": 2}) if is_bound(key) else None
        return drawn

    def cursor_at(self, number: int) -> int:
        """Scale a number to a cursor. -1 and 12 map to positions outside the log."""
        return {-1: -1, 12: self.model.head + 1}.get(number, number * self.model.head // 11)

    def results(self, found: list[tuple[Operation, bool]]) -> list[tuple[Any, ...]]:
        """Return the expected results of `append`. Compacted operations have no content."""
        return [
            (o.stream, o.sequence, o.position, o.op_id, o.actor)
            if self.model.is_compacted(o)
            else (*vars(o).values(), repeated)
            for o, repeated in found
        ]

    # Operations

    @initialize(reducers=st.sampled_from(REDUCERS), has_tag=st.booleans())
    def begin(self, reducers: dict[str, int], has_tag: bool) -> None:
        assert self.j.head() == 0
        self.reducers = reducers
        self.has_tag = has_tag
        self.reopen()

    @rule(
        stream=st.sampled_from(STREAMS),
        op_id=st.integers(1, 12).map(str),
        content=contents,
        actor=st.sampled_from(["", "", "ann"]),
        expected=st.one_of(st.none(), st.just(-1), st.integers(0, 8)),
    )
    def append(self, stream: str, op_id: str, content: Any, actor: str, expected: int | None) -> None:
        if expected == -1:
            expected = len(self.model.present(stream))
        self.compare(
            lambda: self.results(self.model.append_all(stream, [(op_id, content)], actor, expected)),
            lambda: [plain_operation(self.j.append(stream, content, op_id=op_id, actor=actor, expected=expected))],
        )

    @rule(
        stream=st.sampled_from(STREAMS),
        drafts=st.lists(st.tuples(st.integers(1, 12).map(str), contents), max_size=4),
        expected=st.one_of(st.none(), st.none(), st.integers(0, 8)),
    )
    def append_all(self, stream: str, drafts: list[tuple[str, Any]], expected: int | None) -> None:
        if not drafts:
            expected = None
        self.compare(
            lambda: self.results(self.model.append_all(stream, drafts, "", expected)),
            lambda: [plain_operation(c) for c in self.j.append_all(stream, drafts, expected=expected)],
        )

    @rule(
        drafts=st.lists(triples, min_size=1, max_size=3, unique_by=lambda triple: triple[:2]),
        lags=st.dictionaries(st.sampled_from(STREAMS), st.sampled_from([0, 0, 0, 1])),
        count=st.integers(1, 2),
    )
    def append_across(self, drafts: list[Triple], lags: dict[str, int], count: int) -> None:
        """Make the same call `count` times. Each expected sequence is behind its stream by a lag."""
        drafts = [self.as_stored(*triple) for triple in drafts]
        expected = {stream: max(0, len(self.model.present(stream)) - lag) for stream, lag in lags.items()}
        for _ in range(count):
            self.compare(
                lambda: self.results(self.model.append_across(drafts, expected)),
                lambda: [plain_operation(c) for c in self.j.append_across(drafts, expected=expected)],
            )

    @rule(first=st.lists(triples, min_size=1, max_size=4), more=st.lists(triples, min_size=1, max_size=2))
    def import_twice(self, first: list[Triple], more: list[Triple]) -> None:
        """Import some rows, and then a longer export that starts with the same rows."""
        self.import_events(first)
        self.import_events([*first, *more])

    def import_events(self, drafts: list[Triple]) -> None:
        """Import rows. One whose ID is stored, or is in an earlier row, repeats that content and actor."""
        known = {(o.stream, o.op_id): (o.data, o.actor) for o in self.model.present()}
        rows = []
        for stream, op_id, drawn in drafts:
            content, actor = known.setdefault((stream, op_id), (drawn, ""))
            rows.append({"stream": stream, "op_id": op_id, "data": content, "actor": actor, "at": IMPORTED_AT})
        self.compare(lambda: self.model.import_events(rows), lambda: self.j.store.import_events(rows))

    def as_stored(self, stream: str, op_id: str, content: Any) -> Triple:
        """Return a triple with the stored content if its ID is used, because random content rarely makes a repeat."""
        stored = self.model.find(stream, op_id)
        return stream, op_id, stored.data if stored else content

    @precondition(lambda self: self.reducers)
    @rule(
        key=st.sampled_from(["k", "l", "m", "n"]),
        number=seeds,
        streams=st.lists(st.sampled_from(STREAMS), max_size=3),
        count=st.integers(1, 2),
    )
    def execute(self, key: str, number: int, streams: list[str], count: int) -> None:
        source = list(self.reducers)[number % len(self.reducers)]
        for _ in range(count):
            self.run_command(key, source, streams)

    @precondition(lambda self: self.model.commands)
    @rule(number=seeds)
    def execute_again(self, number: int) -> None:
        """Repeat a command whose operations may since have been compacted or reset."""
        key = list(self.model.commands)[number % len(self.model.commands)]
        arguments, _ = self.model.commands[key]
        self.run_command(key, *arguments)

    def run_command(self, key: str, source: str, streams: list[str]) -> None:
        self.compare(
            lambda: self.results(self.model.execute(key, source, streams)),
            lambda: [plain_operation(c) for c in self.j.execute(report_length, source, streams, key=key)],
        )

    @precondition(lambda self: self.model.present())
    @rule(number=seeds)
    def resend(self, number: int) -> None:
        known = self.model.present()
        o = known[number % len(known)]
        self.compare(
            lambda: self.results([(o, True)]),
            lambda: [
                plain_operation(self.j.append(o.stream, o.data, op_id=o.op_id, actor=o.actor, expected=o.sequence))
            ],
        )

    @rule(
        stream=st.sampled_from([None, *STREAMS, "unknown"]),
        number=positions,
        limit=st.one_of(st.none(), st.integers(1, 5)),
    )
    def read(self, stream: str | None, number: int, limit: int | None) -> None:
        after = self.cursor_at(number)
        self.compare(
            lambda: [(*vars(o).values(), False) for o in self.model.read(stream, after, limit)],
            lambda: [plain_operation(c) for c in self.j.read(stream, after=after, limit=limit)],
        )

    @precondition(lambda self: self.has_tag)
    @rule()
    def read_every_tagged_value(self) -> None:
        """Read the tag, which builds it. As an invariant, this would never let it stay behind."""
        numbers = range(len(KEYS))
        self.compare(
            lambda: [[(*vars(o).values(), False) for o in self.model.read_tagged(number)] for number in numbers],
            lambda: [[plain_operation(c) for c in self.j.read(BY_KEY(str(number)))] for number in numbers],
        )

    @rule()
    def load_at_every_position(self) -> None:
        for stream in self.reducers:
            for before in range(-1, self.model.head + 3):
                self.compare_earlier_state(stream, before)

    def compare_earlier_state(self, stream: str, before: int) -> None:
        def load() -> tuple[Any, int, int]:
            loaded = self.j.load(stream, before=before)
            return loaded.state, loaded.cursor, loaded.sequence

        if self.model.depends_on_snapshot(stream, before) and capture(load)[:2] == ("raised", "CompactedCursorError"):
            return
        compare(lambda: self.model.load_before(stream, before), load)

    @rule(
        stream=st.sampled_from([*STREAMS, *STREAMS, "unknown"]),
        number=positions,
        past_cursors=st.sampled_from([[], ["c"], ["c", "d"], ["c", "d"]]),
        past_effects=st.sampled_from([[], KEYS[-1:]]),
    )
    def compact(self, stream: str, number: int, past_cursors: list[str], past_effects: list[Key]) -> None:
        through = self.cursor_at(number)
        self.compare(
            lambda: self.model.compact(stream, through, past_cursors, past_effects),
            lambda: self.j.store.compact(stream, through, past_cursors=past_cursors, past_effects=past_effects),
        )

    @precondition(lambda self: self.model.present())
    @rule(number=seeds)
    def compact_through_an_operation(self, number: int) -> None:
        """Make a compaction that usually drops something, which random arguments rarely do."""
        known = self.model.present()
        o = known[number % len(known)]
        self.compare(
            lambda: self.model.compact(o.stream, o.position, ["c", "d"], KEYS),
            lambda: self.j.store.compact(o.stream, o.position, past_cursors=["c", "d"], past_effects=KEYS),
        )

    @rule(stream=st.sampled_from([*STREAMS, "unknown"]))
    def reset(self, stream: str) -> None:
        self.compare(lambda: self.model.reset(stream), lambda: self.j.store.reset(stream))

    # Effects

    @rule(key=keys, run=runs, reconcile=reconciles, drawn=requests)
    def effect(self, key: Key, run: Script, reconcile: Script, drawn: Any) -> None:
        request = self.request(key, drawn)
        self.compare(
            lambda: self.model.effect(key, run, reconcile, request),
            lambda: plain_outcome(
                self.j.effect(
                    key,
                    run=scripted(self.j, key, run, self.calls, "run"),
                    reconcile=scripted(self.j, key, reconcile, self.calls, "reconcile"),
                    request=request,
                )
            ),
        )

    @precondition(lambda self: any(r.phase == "intent" for r in self.model.records.values()))
    @rule(number=seeds, run=runs, reconcile=reconciles)
    def settle(self, number: int, run: Script, reconcile: Script) -> None:
        """Call an effect with an open intent, which random keys rarely do."""
        open_keys = [r.key for r in self.model.effects(phase="intent") if r.guarantee == "at_most_once"]
        if open_keys:
            self.effect(open_keys[number % len(open_keys)], run, reconcile, None)

    @rule(key=keys, run=runs, drawn=requests, retry_failed=st.sampled_from([True, True, False]))
    def run_effect(self, key: Key, run: Script, drawn: Any, retry_failed: bool) -> None:
        request = self.request(key, drawn)
        self.compare(
            lambda: self.model.run_effect(key, run, request, retry_failed=retry_failed),
            lambda: self.j.run_effect(
                key, scripted(self.j, key, run, self.calls, "run"), request=request, retry_failed=retry_failed
            ),
        )

    @rule(key=keys, body=bodies)
    def step(self, key: Key, body: Script) -> None:
        self.compare(
            lambda: self.model.step(key, body),
            lambda: self.j.step(key, scripted(self.j, key, body, self.calls, "body")),
        )

    @precondition(lambda self: self.model.records)
    @rule(number=seeds, outcome=outcomes, stale=st.sampled_from([0, 0, 0, 1, -1]))
    def resolve(self, number: int, outcome: Script, stale: int) -> None:
        known = sorted(self.model.records, key=KEYS.index)
        key = known[number % len(known)]
        record = self.j.get_effect(key)
        assert record is not None
        if (record.phase, record.via, outcome[0]) == ("accepted", "resolve", "accepted"):
            return  # The model doesn't know which results an operator may correct.
        self.compare(
            lambda: self.model.resolve(key, outcome, is_current=not stale),
            lambda: self.j.admin.resolve(
                key, outcome_of(outcome), expected_position=record.position + stale, actor="ann", reason="operator"
            ),
        )

    @rule(key=keys)
    def clear_effect(self, key: Key) -> None:
        self.compare(lambda: self.model.clear_effect(key), lambda: self.j.clear_effect(key, reason="cleared"))

    # Recovery

    def plan(self, rng: random.Random, *, dies: bool) -> Plan:
        """Choose the intents of each operation. A key has the same scripts wherever it occurs."""
        scripts = {
            key: (
                rng.choice(["at_most_once", "at_most_once", "idempotent"]),
                rng.choice(RUNS),
                rng.choice(RECONCILES),
                rng.choice(REQUESTS),
            )
            for key in KEYS
        }
        plan: Plan = {}
        for operation in self.model.operations:
            plan[operation.position] = []
            for index in operation.data["keys"]:
                key = KEYS[index]
                guarantee, run, reconcile, drawn = scripts[key]
                record = self.model.records.get(key)
                if record is not None and rng.random() < 0.8:
                    guarantee = record.guarantee
                if dies:
                    run = reconcile = ("dies",)
                plan[operation.position].append(PlannedIntent(key, guarantee, run, reconcile, self.request(key, drawn)))
        return plan

    @precondition(lambda self: self.model.operations)
    @rule(
        seed=seeds,
        number=positions,
        stream=st.sampled_from([None, None, *STREAMS]),
        constant=st.sampled_from([None, "retry", "retry", "retry", "skip"]),
        on_uncertain=st.sampled_from(["continue", "continue", "stop"]),
    )
    def recover(
        self,
        *,
        seed: int,
        number: int,
        stream: str | None,
        constant: Any,
        on_uncertain: Any,
    ) -> None:
        rng = random.Random(seed)
        cursor = self.model.floor() if number % 2 else self.cursor_at(number)
        plan = self.plan(rng, dies=False)
        results = rng.choices(["retry", "retry", "retry", "retry", "skip"], k=len(KEYS))

        def policy(key: Any) -> Any:
            return constant or results[KEYS.index(key)]

        real: list[Settled] = []

        def recover_journal() -> int:
            real.append(
                self.j.recover(
                    cursor,
                    intents=lambda c: [intent_of(self.j, p, self.calls, on_uncertain) for p in planned(plan, c)],
                    stream=stream,
                    on_unresolved=constant or (lambda intent, _: policy(intent.key)),
                )
            )
            return int(real[0])

        expected: list[RecoveryResult] = []

        def recover_model() -> int:
            expected.append(
                self.model.recover(
                    cursor,
                    lambda o: planned(plan, o),
                    stream=stream,
                    on_unresolved=policy,
                    on_uncertain=lambda _: on_uncertain,
                )
            )
            return expected[0].cursor

        if self.compare(recover_model, recover_journal)[0] == "returned":
            assert_same_recovery(
                real[0],
                expected[0],
                is_skipping=constant == "skip" or "skip" in results,
                was_resolved=any(p.run[0] == "resolved" for own in plan.values() for p in own),
            )

    @precondition(lambda self: self.model.operations)
    @rule(seed=seeds, on_uncertain=st.sampled_from(["continue", "continue", "stop"]))
    def recover_everything(self, seed: int, on_uncertain: str) -> None:
        """Recover as a service does at startup."""
        self.recover(seed=seed, number=1, stream=None, constant="retry", on_uncertain=on_uncertain)

    @rule(
        name=st.sampled_from(["c", "d"]),
        number=positions,
        stream=st.sampled_from([None, *STREAMS]),
    )
    def save_cursor(self, name: str, number: int, stream: str | None) -> None:
        cursor = self.cursor_at(number)
        self.compare(
            lambda: self.model.save_cursor(name, cursor, stream),
            lambda: self.j.save_cursor(name, cursor, stream=stream),
        )

    # Restarts and crashes

    @rule()
    def restart(self) -> None:
        self.reopen()
        self.has_restarted = True
        assert list(self.j.store.verify(deep=True)) == []

    @rule()
    def add_or_remove_the_tag(self) -> None:
        self.has_tag = not self.has_tag
        self.restart()
        if self.has_tag:
            self.read_every_tagged_value()

    @rule()
    def reindex(self) -> None:
        self.j.store.reindex()
        self.copy_tag_records()

    @rule()
    def restart_as_a_reader(self) -> None:
        self.reopen(readonly=True)
        self.log_matches()
        if self.has_tag:
            self.read_every_tagged_value()
        self.load_at_every_position()
        self.compare_states()
        self.effects_match()
        self.filters_match()
        self.numbering_has_no_gap()
        self.restart()

    @rule(key=keys, method=st.sampled_from(["effect", "effect", "run_effect", "step"]), drawn=requests)
    def crash(self, key: Key, method: str, drawn: Any) -> None:
        """Crash another process inside a callback."""
        request, dies = self.request(key, drawn), ("dies",)
        arguments: tuple[Any, ...]
        if method == "effect":
            arguments = (key, dies, dies, request)
        elif method == "run_effect":
            arguments = (key, dies, request)
        else:
            arguments = (key, dies)
        self.crash_child(lambda model: getattr(model, method)(*arguments), method, *arguments)

    @precondition(lambda self: self.model.operations)
    @rule(seed=seeds)
    def crash_in_recover(self, seed: int) -> None:
        """Crash another process in the first callback of a recovery."""
        plan = self.plan(random.Random(seed), dies=True)
        plain = [
            (position, [(p.key, p.guarantee, p.run, p.reconcile, p.request) for p in own])
            for position, own in plan.items()
        ]
        self.crash_child(
            lambda model: model.recover(
                model.floor(),
                lambda o: planned(plan, o),
                stream=None,
                on_unresolved=lambda _: "retry",
                on_uncertain=lambda _: "continue",
            ),
            "recover",
            self.model.floor(),
            None,
            plain,
        )

    def crash_child(self, model: Callable[[Model], Any], method: str, *arguments: Any) -> None:
        """Make the call in a child process and in the model, if the model predicts a crash."""
        global step_count
        self.model.now += 1
        try:
            model(copy.deepcopy(self.model))
        except Crashed:
            step_count += 1
            child = fork_server.start(crash_in, str(self.path), self.model.now, method, arguments)
            exit_code = child.wait()
            fork_server.release(child)
            assert exit_code == KILLED, child.value()
            with pytest.raises(Crashed):
                model(self.model)
        except ExpectedError:
            pass

    # Invariants

    @invariant()
    def log_matches(self) -> None:
        assert self.j.head() == self.model.head
        assert self.j.streams() == self.model.streams()
        floor = self.model.floor()
        assert self.j.store.floor() == floor
        assert [plain_operation(c) for c in self.j.read(after=floor)] == [
            (*vars(o).values(), False) for o in self.model.read(None, floor)
        ]
        for stream in STREAMS:
            assert self.j.store.epoch(stream) == self.model.epochs.get(stream, 1)
            assert self.j.store.floor(stream) == self.model.floor(stream)
        for name in ("c", "d"):
            assert self.j.cursor(name) == self.model.cursors.get(name, 0)

    @invariant()
    def states_match(self) -> None:
        if self.has_restarted:  # Loading would fill the cache, and the next rule should find it empty.
            self.has_restarted = False
        else:
            self.compare_states()

    def compare_states(self) -> None:
        for stream in self.reducers:
            loaded = self.j.load(stream)
            assert (loaded.state, loaded.cursor, loaded.sequence) == self.model.load(stream)

    @invariant()
    def effects_match(self) -> None:
        assert list(map(plain_record, self.j.effects())) == list(map(plain_record, self.model.effects()))
        assert list(map(plain_record, self.j.unfinished())) == list(map(plain_record, self.model.unfinished()))
        for key in KEYS:
            record, expected = self.j.get_effect(key), self.model.records.get(key)
            assert (record is None) == (expected is None)
            if record is not None and expected is not None:
                assert plain_record(record) == plain_record(expected)
                assert record.first_at == to_datetime(expected.first_at)
                if expected.reason is not None and expected.phase in ("intent", "failed"):
                    assert record.reason == expected.reason
                    assert expected.phase == "failed" or record.error
            events = self.j.store.history(key)
            assert list(map(plain_event, events)) == list(map(plain_event, self.model.events.get(key, [])))
            changes = [event for event in events if event.phase != "late"]
            if record is not None and changes[-1].phase != "released":
                assert (record.position, record.last_at) == (changes[-1].position, changes[-1].at)

    @invariant()
    def filters_match(self) -> None:
        for prefix in PREFIXES:
            found = [record.key for record in self.j.effects(prefix=prefix)]
            assert found == [r.key for r in self.model.effects(prefix=prefix)]
            assert [r.key for r in self.j.unfinished(prefix=prefix)] == [
                r.key for r in self.model.unfinished() if starts_with(r.key, prefix)
            ]
        for phase in ("intent", "accepted", "uncertain", "failed"):
            assert [r.key for r in self.j.effects(phase=phase)] == [r.key for r in self.model.effects(phase=phase)]

    @invariant()
    def numbering_has_no_gap(self) -> None:
        taken = [o.position for o in self.model.operations] + self.model.other_positions
        for key in KEYS:
            taken.extend(e.position for e in self.j.store.history(key))
        assert sorted(taken) == list(range(1, self.j.head() + 1))
        for stream in self.j.streams():
            sequences = [c.sequence for c in self.j.read(stream, after=self.j.store.floor(stream))]
            last = len(self.model.present(stream))
            assert sequences == list(range(last - len(sequences) + 1, last + 1))


class AsyncJournalMachine(JournalMachine):
    """Compares an `AsyncJournal` with the model. It is slower, so it gets fewer examples."""

    divisor = 5

    def open(self, **options: Any) -> Journal:
        if not hasattr(self, "facade"):
            self.facade = AsyncFacade()
        opened: Journal = self.facade.open(
            self.path, create=True, logger=RecordingLogger(), clock=lambda: self.model.now, **options
        )
        return opened

    def teardown(self) -> None:
        super().teardown()
        self.facade.close()


def assert_same_recovery(real: Settled, expected: RecoveryResult, *, is_skipping: bool, was_resolved: bool) -> None:
    if expected.stopped is None:
        assert real.stopped is None
    else:
        position, key, reason = expected.stopped
        stop = real.stopped
        assert stop is not None
        assert (stop.position, stop.key) == (position, key)
        # The reason is unspecified for a conflict that would also be skipped.
        assert stop.reason == reason or (is_skipping and {stop.reason, reason} == {"conflict", "skipped"})
    # An effect that was resolved while it ran may count as either run or reused.
    assert real.ran + real.reused == expected.ran + expected.reused or expected.stopped is not None
    if not was_resolved:
        assert real.reused == expected.reused
    if expected.became_uncertain == 0:
        assert real.reconciled == expected.reconciled
    if expected.stopped is None:
        assert real.uncertain == expected.uncertain


@pytest.mark.slow
@pytest.mark.timeout(3 * 60 * 60)
@pytest.mark.parametrize("machine", [JournalMachine, AsyncJournalMachine])
def test_journal_matches_the_model(processes: Processes, machine: type[JournalMachine]) -> None:
    global fork_server, step_count
    fork_server, step_count = processes, 0
    options = settings(
        max_examples=EXAMPLE_COUNT // machine.divisor,
        stateful_step_count=STEP_COUNT,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    # Examples vary in length, so repeat until enough steps have run.
    while step_count < max(1, STEP_COUNT_MIN // machine.divisor):
        run_state_machine_as_test(machine, settings=options)
        options = settings(options, max_examples=options.max_examples + 2)  # CI would otherwise repeat the same ones.
