"""Any JSON comes back equal from each helper and codec, and selects nothing to import or call."""

import contextlib
import itertools
import json
import sqlite3
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
from hypothesis import HealthCheck, example, given, settings, strategies as st

from journal import Accepted, Found, Journal
from journal.contrib import http, sql
from tests.support.journals import leave_open
from tests.support.stubs import unused

RoundTrip = Callable[[Any, str], list[Any]]
"""Takes a value and a new ID, and returns the value from each place where it came back."""


IMPORT = {"lc": 2, "type": "constructor", "id": ["planted", "Error"], "args": []}
ENVELOPES: list[dict[str, Any]] = [
    {"type": "planted.Error"},
    {"py/reduce": [{"py/function": "os.mkdir"}, {"py/tuple": ["executed"]}]},
    {"$type": "planted.Error"},
    IMPORT,
]
MARKERS = sorted({key for envelope in ENVELOPES for key in envelope})

values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(st.sampled_from(MARKERS) | st.text(max_size=3), inner, max_size=3)
        | st.builds(
            dict.__or__, st.sampled_from(ENVELOPES), st.dictionaries(st.sampled_from(MARKERS), inner, max_size=1)
        )
    ),
    max_leaves=6,
)


def for_any_json(test: Any) -> Any:
    for envelope in ENVELOPES:
        test = example(value=envelope)(test)
    return settings(max_examples=25, deadline=None, suppress_health_check=list(HealthCheck))(given(value=values)(test))


@pytest.fixture(autouse=True)
def _nothing_is_executed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    Path("planted.py").write_text("import os; os.mkdir('executed')")
    yield
    sys.modules.pop("planted", None)
    assert not Path("executed").exists()


@pytest.fixture
def records(j: Journal) -> RoundTrip:
    def round_trip(value: Any, name: str) -> list[Any]:
        j.append(name, value, op_id="event")
        j.schedule(name, value, op_id="timer", after=timedelta(0))
        j.admin.fire_timers()
        event, timer = j.read(name)
        j.step(("step", name), lambda: value)
        j.effect(("effect", name), run=lambda: value, request=value)
        return [event.data, timer.data, j.step(("step", name), unused()), j.result(("effect", name))]

    return round_trip


@pytest.fixture
def proofs_and_keys(j: Journal) -> RoundTrip:
    def round_trip(value: Any, name: str) -> list[Any]:
        found, resolved = [(source, name, json.dumps(value)[:200]) for source in ("lookup", "operator")]
        leave_open(j, found)
        j.effect(found, run=unused(), reconcile=lambda: Found(value))
        leave_open(j, resolved)
        (record,) = j.effects(prefix=("operator", name))
        assert record.key == resolved
        j.admin.resolve(record.key, Accepted(value), expected_position=record.position, actor="ann", reason="checked")
        return [j.result(found), j.result(resolved)]

    return round_trip


@pytest.fixture
def helpers(j: Journal) -> Iterator[RoundTrip]:
    echo = httpx.MockTransport(lambda request: httpx.Response(200, content=request.content))
    with contextlib.closing(sqlite3.connect(":memory:")) as database, httpx.Client(transport=echo) as client:
        sql.install(database)
        changed: set[str] = set()

        def change(name: str, value: Any) -> Any:
            if name in changed:
                return sql.once(database, lambda: "repeated")
            changed.add(name)
            sql.once(database, lambda: value)
            raise TimeoutError

        def post(value: Any) -> Any:
            request = client.build_request("POST", "https://example.org", content=json.dumps(value))
            return http.send(client, request).json()

        def round_trip(value: Any, name: str) -> list[Any]:
            with contextlib.suppress(TimeoutError):
                j.run_effect(("change", name), lambda: change(name, value))
            return [
                j.run_effect(("change", name), lambda: change(name, value)),
                j.run_effect(("post", name), lambda: post(value)),
                j.result(("post", name)),
            ]

        yield round_trip


@pytest.mark.parametrize("route", ["records", "proofs_and_keys", "helpers"])
def test_any_json_comes_back_equal(request: pytest.FixtureRequest, route: str) -> None:
    round_trip, names = request.getfixturevalue(route), map(str, itertools.count())

    @for_any_json
    def check(value: Any) -> None:
        assert {json.dumps(result) for result in round_trip(value, next(names))} == {json.dumps(value)}

    check()
