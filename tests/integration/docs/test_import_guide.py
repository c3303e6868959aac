"""Load an export with the recipe of "Import and export", after an editor has saved it."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import journal
from tests.integration.docs.pages import ROOT, read_blocks

LINE = json.dumps({"stream": "zoë", "op_id": "1", "at": "2019-05-15 15:20:40+00", "data": 7}, ensure_ascii=False)


@pytest.mark.parametrize(
    "text", [f"\ufeff{LINE}\n", f"{LINE}\n\n", f"\r\n{LINE}\r\n \r\n"], ids=["bom", "final blank line", "windows"]
)
def test_recipe_reads_an_edited_export(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    monkeypatch.chdir(tmp_path)
    Path("events.jsonl").write_bytes(text.encode())
    (recipe,) = (block for block in read_blocks(ROOT / "docs/guides/import.md") if "def rows" in block.text)
    names: dict[str, Any] = {"journal": journal, "json": json, "Iterator": Iterator}
    exec(recipe.text, names)

    with journal.open(":memory:") as j:
        j.store.import_events(names["rows"]("events.jsonl"))
        assert [(each.stream, each.data) for each in j.read()] == [("zoë", 7)]
