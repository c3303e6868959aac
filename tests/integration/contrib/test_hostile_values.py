"""Any JSON comes back equal from each adapter and codec, and selects nothing to import or call."""

import asyncio
import base64
import contextlib
import itertools
import json
import re
import sqlite3
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import httpx
import ormsgpack
import pytest
from hypothesis import HealthCheck, example, given, settings, strategies as st
from langgraph.types import Command

from journal import Accepted, App, EffectUnresolvedError, Found
from journal.contrib import http, sql
from journal.contrib.langgraph import at_most_once
from journal.testing import ManualClock, fast_forward
from tests.support import django_project
from tests.support.programs import django_6_python

RoundTrip = Callable[[Any, str], list[Any]]
"""Takes a value and a new ID, and returns the value from each place where it came back."""

CALL = base64.b64encode(ormsgpack.packb(ormsgpack.Ext(0, ormsgpack.packb(("os", "mkdir", "executed"))))).decode()
IMPORT = {"lc": 2, "type": "constructor", "id": ["planted", "Error"], "args": []}
ENVELOPES: list[dict[str, Any]] = [
    {"__langgraph__": "msgpack", "data": CALL, "is_tuple": False},
    {"__langgraph__": "json", "data": base64.b64encode(json.dumps(IMPORT).encode()).decode(), "is_tuple": True},
    {"__langgraph__": "plain", "data": 1},
    {"__task_error__": {"exception_class_path": "planted.Error", "traceback": ""}},
    {"__task_error__": None, "value": 1},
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
def jobs(app: App, clock: ManualClock) -> RoundTrip:
    @app.step
    def step(value: Any) -> Any:
        return value

    @app.effect
    def effect(value: Any) -> Any:
        return value

    @app.handler
    def handle(value: Any) -> list[Any]:
        return [value, step(value), effect(value), app.wait_for("message")]

    def round_trip(value: Any, name: str) -> list[Any]:
        job = handle.submit(value, id=name)
        app.recover()
        job.deliver("message", value)
        fast_forward(app, clock)
        return job.result(0)

    return round_trip


@pytest.fixture
def proofs_and_keys(app: App) -> RoundTrip:
    @app.effect(once_per=lambda key: key)
    def lost(key: tuple[str, str, str], value: Any) -> Any:
        raise TimeoutError

    @lost.reconcile
    def find(value: Any) -> Any:
        return Found(value)

    def round_trip(value: Any, name: str) -> list[Any]:
        keys = [(source, name, json.dumps(value)[:200]) for source in ("lookup", "operator")]
        for key in keys:
            with contextlib.suppress(EffectUnresolvedError):
                lost(key, value)
        (record,) = app.journal.effects(prefix=("lost", "operator", name))
        assert record.key == ("lost", *keys[1])
        app.journal.resolve(record.key, Accepted(value), expected_position=record.position, reason="checked")
        return [lost(key, value) for key in keys]

    return round_trip


@pytest.fixture
def helpers(app: App) -> Iterator[RoundTrip]:
    echo = httpx.MockTransport(lambda request: httpx.Response(200, content=request.content))
    with contextlib.closing(sqlite3.connect(":memory:")) as database, httpx.Client(transport=echo) as client:
        sql.install(database)
        changed: set[str] = set()

        @app.effect(once_per=lambda name: name, idempotent="forever")
        def change(name: str, value: Any) -> Any:
            if name in changed:
                return sql.once(database, lambda: "repeated")
            changed.add(name)
            sql.once(database, lambda: value)
            raise TimeoutError

        @app.effect(once_per=lambda name: name)
        def post(name: str, value: Any) -> Any:
            request = client.build_request("POST", "https://example.org", content=json.dumps(value))
            return http.send(client, request).json()

        def round_trip(value: Any, name: str) -> list[Any]:
            with contextlib.suppress(TimeoutError):
                change(name, value)
            return [change(name, value), post(name, value), post(name, value)]

        yield round_trip


@pytest.fixture
def langgraph(app: App) -> RoundTrip:
    @at_most_once(app, once_per=lambda name: name)
    def untyped(name: str, value: Any) -> Any:
        return value

    @at_most_once(app, once_per=lambda name: name)
    def typed(name: str, value: Any) -> dict[str, Any]:
        return value  # type: ignore[no-any-return]  # only called with a dictionary

    @at_most_once(app, once_per=lambda name: name)
    def command(name: str, value: Any) -> Command:
        return Command(update=value)

    @at_most_once(app, once_per=lambda name: name)
    async def lost(name: str, value: Any) -> Any:
        raise TimeoutError

    @lost.reconcile
    async def find(value: Any) -> Any:
        return Found(value)

    def round_trip(value: Any, name: str) -> list[Any]:
        results = [untyped(name, value), untyped(name, value), asyncio.run(lost(name, value))]
        if not re.search(r"\d{19}", json.dumps(value)):  # LangGraph cannot serialize an integer of over 64 bits.
            results.append(command(name, value).update)
        if isinstance(value, dict):
            results.append(typed(name, value))
        return results

    return round_trip


@pytest.mark.parametrize("route", ["jobs", "proofs_and_keys", "helpers", "langgraph"])
def test_any_json_comes_back_equal(request: pytest.FixtureRequest, route: str) -> None:
    round_trip, names = request.getfixturevalue(route), map(str, itertools.count())

    @for_any_json
    def check(value: Any) -> None:
        assert {json.dumps(result) for result in round_trip(value, next(names))} == {json.dumps(value)}

    check()


@pytest.mark.slow(nightly=True)
@pytest.mark.needs("django 6")
def test_any_json_comes_back_equal_from_a_django_task(monkeypatch: pytest.MonkeyPatch) -> None:
    generated: list[Any] = []  # Django runs in another Python, which may lack Hypothesis.

    @for_any_json
    def collect(value: Any) -> None:
        generated.append(value)

    collect()
    tasks = "from django.tasks import task\n@task\ndef echo(value):\n    return value"
    django_project.write({"shop/tasks.py": tasks, "values.json": json.dumps(generated)})
    backend = {"BACKEND": "journal.contrib.django.tasks.JournalBackend"}
    django_project.configure({"LOCATION": "shop.journal"}, TASKS={"default": backend})
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    program = """
import django, json
django.setup()
from journal.contrib.django import get_app
from shop.tasks import echo
with open("values.json") as file:
    ids = [echo.enqueue(value).id for value in json.load(file)]
get_app().recover()
print(json.dumps([[result.args[0], result.return_value] for result in map(echo.get_result, ids)]))
"""
    assert json.loads(django_project.run(django_6_python(), "-c", program)) == [[value] * 2 for value in generated]
