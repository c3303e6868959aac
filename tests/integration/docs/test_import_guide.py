"""Load an export with the recipe of "Import and export", after an editor has saved it."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.integration.docs.pages import ROOT, read_blocks

LINE = json.dumps({"stream": "zoë", "op_id": "1", "at": "2019-05-15 15:20:40+00", "data": 7}, ensure_ascii=False)
Rows = Callable[[str], Iterator[dict[str, object]]]


@pytest.fixture
def rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.chdir(tmp_path)
    Path("events.jsonl").touch()
    (recipe,) = (block for block in read_blocks(ROOT / "docs/guides/import.md") if "def rows" in block.text)
    names: dict[str, Any] = {"journal": journal, "json": json, "Iterator": Iterator}
    exec(recipe.text, names)
    return names["rows"]


@pytest.mark.parametrize(
    "text", [f"\ufeff{LINE}\n", f"{LINE}\n\n", f"\r\n{LINE}\r\n \r\n"], ids=["bom", "final blank line", "windows"]
)
def test_recipe_reads_an_edited_export(rows: Rows, text: str) -> None:
    Path("events.jsonl").write_bytes(text.encode())

    with journal.open(":memory:") as j:
        j.store.import_events(rows("events.jsonl"))
        assert [(each.stream, each.data) for each in j.read()] == [("zoë", 7)]


def test_recipe_names_the_line_that_is_not_json(rows: Rows) -> None:
    Path("events.jsonl").write_bytes(f"{LINE}\n\n# a comment\n".encode())

    with journal.open(":memory:") as j, pytest.raises(ValueError, match=r"line 3 of events\.jsonl"):
        j.store.import_events(rows("events.jsonl"))
