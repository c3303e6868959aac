"""Upcasts and the inputs of jobs."""

from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from journal import App


@dataclass(frozen=True)
class Paid:
    cents: int


@dataclass(frozen=True)
class Refunded:
    cents: int


def test_upcast_of_none_leaves_the_inputs_of_jobs_alone(tmp_path: Path) -> None:
    app = App(tmp_path / "journal", events=Paid | Refunded, upcast={None: lambda old: Paid(old["cents"])})
    with closing(app):

        @app.handler
        def welcome(name: str) -> str:
            return f"Hello, {name}"

        job = welcome.submit("Ann", id="1")
        app.recover()
        assert job.result(0) == "Hello, Ann"
