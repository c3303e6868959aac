"""This version shares a journal with a later one, which has appended a field to every stored struct."""

import ast
import contextlib
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._runtime.handle import is_postgres_url
from journal.admin import Admin
from tests.conftest import ROOT
from tests.support.interpreter import Interpreter
from tests.support.postgres import sql

pytestmark = pytest.mark.slow

SHOP = """
def open_shop(location, charges, **options):
    app = journal.App(location, **options)

    @app.effect(limit=app.limit("bank", concurrency=5))
    def charge(order: str) -> None:
        charges.append(order)

    @app.step
    def quote(order: str) -> str:
        return order

    @app.handler(labels=lambda order: {"order": order})
    def fulfil(order: str) -> str:
        charge(quote(order))
        return app.wait_for("approval")

    return app, fulfil
"""
START = """
app, fulfil = open_shop(location, [])
for order in ("first", "second", "erased"):
    fulfil.submit(order, id=order)
fulfil.job("erased").deliver("approval", "yes")
app.recover()
app.journal.append("events", 1, op_id="1")
app.journal.save_cursor("report", app.journal.append("events", 2, op_id="2").position, stream="events")
app.close()
"""
FINISH = """
charges = []
app, fulfil = open_shop(location, charges)
fulfil.job("second").deliver("approval", "yes")
app.recover()
assert (fulfil.job("second").result(0), charges) == ("yes", [])
assert list(app.journal.verify()) == []
app.close()
"""


@pytest.fixture(scope="module")
def later_version(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Interpreter]:
    source = tmp_path_factory.mktemp("later")
    for package in ("journal", "recovery"):
        shutil.copytree(ROOT / package, source / package)
    file = source / "journal" / "_format" / "records.py"
    module = ast.parse(file.read_text("utf-8"))
    for node in module.body:
        if isinstance(node, ast.ClassDef) and "Stored" in map(ast.unparse, node.bases):
            node.body += ast.parse("appended: tuple[str, int] = ('a later field', 1)").body
    file.write_text(ast.unparse(module), "utf-8")
    with contextlib.closing(Interpreter(source)) as process:
        process.run(SHOP)
        yield process


def open_shop(location: str, charges: list[str], **options: Any) -> Any:
    names: dict[str, Any] = {"journal": journal}
    exec(SHOP, names)
    return names["open_shop"](location, charges, **options)


def test_records_with_unknown_fields_are_continued_copied_and_rewritten(
    later_version: Interpreter, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    location = new_journal_location()
    later_version.run(f"location = {location!r}")
    later_version.run(START)
    charges: list[str] = []

    app, fulfil = open_shop(location, charges)
    with contextlib.closing(app):
        app.journal.backup(tmp_path / "backup")  # A backup and a restore both verify their copy.
        assert b"a later field" in (tmp_path / "backup" / "data.mdb").read_bytes()
        journal.restore(tmp_path / "backup", new_journal_location())
        fulfil.job("first").deliver("approval", "yes")
        app.recover()
        assert (fulfil.job("first").result(0), charges) == ("yes", [])

        assert Admin(app.journal).erase("fulfil", "erased", actor="ann", reason="request")
        first, second = app.journal.read("events")
        app.journal.compact("events", first.position)
        assert list(app.journal.read("events", after=first.position)) == [second]
        assert list(app.journal.verify()) == []

    app, _ = open_shop(location, charges, retention=0)
    with contextlib.closing(app):
        app.recover()
        assert [job.id for job in app.jobs()] == ["second"]
        assert list(app.journal.verify()) == []
    if is_postgres_url(location):
        assert sql(location, "SELECT status FROM jobs") == [("waiting",)]

    later_version.run(FINISH)
