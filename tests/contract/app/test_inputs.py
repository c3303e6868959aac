"""The inputs of handlers, and the arguments of effects and steps."""

import asyncio
import contextlib
from collections import OrderedDict, abc
from dataclasses import dataclass
from http import HTTPMethod, HTTPStatus
from pathlib import Path, PurePath
from typing import Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pydantic
import pytest

from journal import App
from journal.errors import InvalidOperationError
from journal.testing import ManualClock
from tests.support.apps import Service


@dataclass(frozen=True)
class Mail:
    to: abc.Sequence[str]


class Batch(msgspec.Struct, frozen=True):
    mails: abc.Sequence[Mail]


class Meeting(pydantic.BaseModel, frozen=True):
    guests: abc.Sequence[str]


class Upload(TypedDict):
    file: str | Path


class Route(NamedTuple):
    stops: abc.Sequence[str]


def test_handler_without_an_input_runs(app: App) -> None:
    @app.handler
    def tidy() -> str:
        return "done"

    @app.handler
    async def parent() -> str:
        child = await tidy.submit_async(id="child")
        return await child.result_async()

    jobs = [tidy.submit(id="1"), *tidy.submit_all([("2", None)]), parent.submit(id="1")]
    asyncio.run(app.recover_async())

    assert [job.result(0) for job in jobs] == ["done"] * 3


def test_schedule_without_an_input_runs_when_due_or_submitted() -> None:
    clock, runs = ManualClock(), []
    with contextlib.closing(App(":memory:", clock=clock)) as app:

        @app.schedule(60)
        def tidy() -> None:
            runs.append("tidy")

        tidy.submit(id="1")
        app.recover()
        clock.advance(60)
        app.recover()

    assert runs == ["tidy"] * 2


def test_wrong_number_of_inputs_is_refused(app: App) -> None:
    with pytest.raises(TypeError, match="dataclass"):
        app.handler(name="two")(lambda order, customer: None)  # type: ignore[arg-type, misc]  # the mistake
    with pytest.raises(TypeError, match="requires a value for 'order'"):
        app.handler(name="one")(lambda order: None).submit(id="1")
    with pytest.raises(InvalidOperationError):
        app.handler(name="none")(lambda: None).submit(7, id="1")  # type: ignore[call-overload]  # the mistake


@pytest.mark.parametrize(
    "annotation,value,received",
    [
        (Path, Path("a"), Path("a")),
        (PurePath, Path("a"), PurePath("a")),
        (str | None, HTTPMethod.GET, "GET"),
        (abc.Sequence[Path], (Path("a"),), [Path("a")]),
        (str | Path, Path("a"), "a"),
        (list[UUID | str], [UUID(int=1)], [str(UUID(int=1))]),
        (Mail, Mail(("ann", "bob")), Mail(["ann", "bob"])),
        (Batch | None, Batch((Mail(("ann",)),)), Batch([Mail(["ann"])])),
        (Meeting, Meeting(guests=("ann",)), Meeting(guests=["ann"])),
        (Upload, {"file": Path("a")}, {"file": "a"}),
        (Route, Route(("Rome",)), Route(["Rome"])),
        (abc.Set[int], frozenset({1}), {1}),
        (dict[str, tuple[str, int]], OrderedDict(a=("b", HTTPStatus.OK)), {"a": ("b", 200)}),
    ],
)
@pytest.mark.invalid_input
def test_argument_that_fits_its_annotation_is_accepted(
    service: Service, annotation: Any, value: Any, received: Any
) -> None:
    app, seen = service.app, []

    @app.step
    def describe(item: annotation) -> str:
        return repr(item)

    @app.effect
    def send(item: annotation) -> str:
        seen.append(repr(item))
        raise TimeoutError

    @send.reconcile
    def find(item: Any) -> str:
        return repr(item)

    @app.handler
    def upload() -> list[str]:
        return [describe(value), send(value)]

    job = upload.submit(id="1")
    app.recover()
    service.clock.advance(60)
    app.recover()

    assert job.result(0) == [repr(value), repr(received)]
    assert seen == [repr(received)]


def test_path_is_stored_although_the_hooks_do_not_support_it() -> None:
    def unsupported(*_: Any) -> Any:
        raise NotImplementedError

    with contextlib.closing(App(":memory:", enc_hook=unsupported, dec_hook=unsupported)) as app:

        @app.handler
        def convert(file: Path) -> Path:
            return file.with_suffix(".pdf")

        job = convert.submit(Path("a.txt"), id="1")
        app.recover()

        assert job.result(0) == Path("a.pdf")
