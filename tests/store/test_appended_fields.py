"""This version shares a journal with a later one, which has appended a field to every stored struct."""

import ast
import contextlib
import shutil
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import journal
from journal._engine.runtime.paths import is_postgres_url
from tests.conftest import ROOT
from tests.support.interpreter import Interpreter
from tests.support.postgres import sql

pytestmark = pytest.mark.slow

SHOP = """
def fulfil(j):
    charges = []

    def intents(event):
        order = j.step(event.effect_key("quote"), lambda: event.stream)
        return [journal.Intent(event.effect_key("charge"), lambda: charges.append(order), idempotent=False)]

    j.recover("fulfil", intents=intents)
    return charges
"""
START = """
from datetime import timedelta

with journal.open(location, create=True) as j:
    for order in ("forgotten", "erased", "compacted"):
        j.append(order, "placed", op_id="1")
    fulfil(j)
    j.append("waiting", "placed", op_id="1")
    j.schedule("waiting", "expired", op_id="2", after=timedelta(days=1))
"""
FINISH = """
with journal.open(location) as j:
    j.append("last", "placed", op_id="1")
    assert fulfil(j) == ["last"]
    assert list(j.store.verify()) == []
"""


@pytest.fixture(scope="module")
def later_version(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Interpreter]:
    source = tmp_path_factory.mktemp("later")
    for package in ("journal", "recovery"):
        shutil.copytree(ROOT / package, source / package)
    file = source / "journal" / "_base" / "format" / "records.py"
    module = ast.parse(file.read_text("utf-8"))
    for node in module.body:
        if isinstance(node, ast.ClassDef) and "Stored" in map(ast.unparse, node.bases):
            node.body += ast.parse("appended: tuple[str, int] = ('a later field', 1)").body
    file.write_text(ast.unparse(module), "utf-8")
    with contextlib.closing(Interpreter(source)) as process:
        process.run(SHOP)
        yield process


def fulfil(j: journal.Journal) -> Any:
    names: dict[str, Any] = {"journal": journal}
    exec(SHOP, names)
    return names["fulfil"](j)


def test_records_with_unknown_fields_are_continued_copied_and_rewritten(
    later_version: Interpreter, new_journal_location: Callable[[], str], tmp_path: Path
) -> None:
    location = new_journal_location()
    later_version.run(f"location = {location!r}")
    later_version.run(START)

    with journal.open(location) as j:
        j.store.backup(tmp_path / "backup")  # A backup and a restore both verify their copy.
        assert b"a later field" in (tmp_path / "backup" / "data.mdb").read_bytes()
        journal.restore(tmp_path / "backup", new_journal_location())
        assert fulfil(j) == ["waiting"]
        assert [timer.state for timer in j.timers()] == ["pending"]

        assert j.admin.erase_stream("erased", actor="ann", reason="request")
        j.store.compact("compacted", j.head())
        j.store.forget_events(older_than=timedelta(microseconds=1), prefix="forgotten")
        assert j.get_effect(("forgotten", 1, "1", "charge")) is None
        assert list(j.store.verify()) == []
    if is_postgres_url(location):
        assert sql(location, "SELECT DISTINCT phase FROM effects") == [("accepted",)]

    later_version.run(FINISH)
