"""The commands on a journal with published values."""

import contextlib
from pathlib import Path

from journal import App
from tests.support.cli import audit_findings, json_logger, run


def test_values_are_not_logged_and_survive_a_rebuild_and_a_move(tmp_path: Path) -> None:
    path, moved, log = tmp_path / "journal", tmp_path / "moved", tmp_path / "log.jsonl"
    with contextlib.closing(App(path, logger=json_logger(log))) as app:

        @app.handler
        def export(file: str) -> None:
            app.publish("rows", 1)
            app.publish("link", "/for-ann")
            app.publish("rows", 2)

        export.submit("a", id="a")
        app.recover()
        app.journal.reindex()

    assert log.read_text().count("value_published") == 3
    assert "/for-ann" not in log.read_text()
    assert audit_findings(path, log) == []
    for command in (["move", path, moved], ["verify", moved]):
        result = run("store", *command)
        assert result.exit_code == 0, result.output
    shown = [line.strip() for line in run("show", moved, "a").output.splitlines() if "published:" in line]
    assert shown == ['published: link "/for-ann"', "published: rows 2"]
